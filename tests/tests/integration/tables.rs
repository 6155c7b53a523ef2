//! Tables in the docs and in scripts match the source code.

use quorate_core::error::{Code, Kind};
use quorate_core::runtime::Pattern;

#[test]
fn each_pattern_has_an_image_with_its_ports() {
    let script = quorate_tidy::read("deploy/images/build");
    for pattern in Pattern::SERVED {
        let mut ports = format!("{} {}", pattern.api_port(), pattern.ops_port());
        if let Some(peer_port) = pattern.peer_port() {
            ports = format!("{ports} {peer_port}");
        }
        let start = format!("{pattern}|quorate-{pattern}|");
        let row = script.lines().find(|line| line.contains(&start));
        assert_eq!(
            row.and_then(|row| row.split('|').nth(4)),
            Some(ports.as_str()),
            "the ports of {pattern} in the table of deploy/images/build"
        );
    }
}

#[test]
fn every_error_code_is_documented() {
    let page = quorate_tidy::read("docs/api.md");
    for code in Code::ALL {
        let outcome = match code.kind() {
            Kind::Rejected => "rejected",
            Kind::Retryable => "not done",
            Kind::Unknown => "unknown",
        };
        let row = format!(
            "| {} | `{}` | {outcome} |",
            code.http_status(),
            code.as_str()
        );
        assert!(
            page.contains(&row),
            "docs/api.md has no row that starts with {row}"
        );
    }
}

#[test]
fn every_reason_of_an_error_is_documented() {
    let page = quorate_tidy::read("docs/api.md");
    for reason in quorate_core::error::Reason::ALL {
        let row = format!("| `{reason}` |");
        assert!(page.contains(&row), "docs/api.md has no row {row}");
    }
}

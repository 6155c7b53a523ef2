//! Tables in the docs and in scripts match the source code.

use quorate_core::error::{Code, Kind};
use quorate_core::runtime::Pattern;

#[test]
fn each_pattern_has_an_image_with_its_ports() {
    let dockerfile = quorate_tidy::read("Dockerfile");
    for pattern in Pattern::SERVED {
        let mut ports = format!("{} {}", pattern.api_port(), pattern.ops_port());
        if let Some(peer_port) = pattern.peer_port() {
            ports = format!("{ports} {peer_port}");
        }
        let stage = |name: &str| {
            let (_, rest) = dockerfile.split_once(&format!(" AS {name}\n")).unwrap();
            rest.split("\nFROM ").next().unwrap()
        };
        let own = stage(&pattern.to_string());
        for line in [
            format!("EXPOSE {ports}\n"),
            format!("QUORATE_OPS_LISTEN=[::]:{}\n", pattern.ops_port()),
        ] {
            assert!(own.contains(&line), "the stage {pattern} lacks {line}");
        }
        assert!(
            stage("quorate").contains(&ports),
            "the stage quorate does not expose {ports}"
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

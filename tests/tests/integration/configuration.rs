//! The configuration reference matches the table of settings.

use quorate_core::runtime::Pattern;
use quorate_core::runtime::settings::{DEFINITIONS, Fallback};
use std::fmt::Write as _;

const HEAD: &str = "# Configuration

These settings apply to all containers and commands. Sources override each other in this order: default < file
(`QUORATE_CONFIG`, in TOML with the keys below) < environment < flag (the key with dashes: `--data-dir`). An empty variable
is ignored. An unknown variable or key prevents the start with exit code 78, and the error suggests the most similar name.
The service links of Kubernetes (`*_SERVICE_HOST`, `*_SERVICE_PORT*`, `*_PORT`, `*_PORT_*`) are ignored.
[Files and text as input](input.md#encodings-and-line-ends) describes the encodings and line ends of files and variables.
`quorate` refuses the flag of a setting that its command does not read, but never a variable or a key.
`quorate config show --origin` prints the current values and their origins.";

fn reference() -> String {
    let patterns = Vec::from_iter(Pattern::SERVED.iter().map(|pattern| format!("`{pattern}`")));
    let mut text = format!(
        "{HEAD} If a default has several values, they apply to
these patterns: {}.

| Key | Variable | Default | Meaning |
| --- | --- | --- | --- |
",
        patterns.join(", ")
    );
    for row in DEFINITIONS {
        let default = match row.default {
            Fallback::None => String::new(),
            Fallback::Text(text) => format!("`{text}`"),
            Fallback::Of(of) => Pattern::SERVED
                .iter()
                .map(|&pattern| {
                    of(pattern).map_or_else(|| "–".to_owned(), |text| format!("`{text}`"))
                })
                .collect::<Vec<_>>()
                .join(", "),
        };
        writeln!(
            text,
            "| `{}` | `{}` | {default} | {} |",
            row.name, row.env, row.doc
        )
        .unwrap();
    }
    text
}

#[test]
fn the_configuration_reference_matches_the_settings() {
    // docs/configuration.md must be up to date. UPDATE_DOCS=1 regenerates it.
    let path = &format!("{}/docs/configuration.md", quorate_tidy::ROOT);
    let fresh = reference();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &fresh).unwrap();
    }
    let committed = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        committed == fresh,
        "docs/configuration.md is stale: UPDATE_DOCS=1 cargo test --test integration configuration"
    );
}

//! Gives each feature `X-base` the code of the feature `X`. They differ only in the features of dependencies, so the code names only
//! `X`, and no item can be missing from `X-base`.

use std::io::{self, Write as _};

fn main() -> io::Result<()> {
    let mut out = io::stdout();
    writeln!(out, "cargo::rerun-if-changed=build.rs")?;
    let enabled = std::env::var("CARGO_CFG_FEATURE").unwrap_or_default();
    for feature in enabled.split(',') {
        if let Some(name) = feature.strip_suffix("-base") {
            writeln!(out, "cargo::rustc-cfg=feature=\"{name}\"")?;
        }
    }
    Ok(())
}

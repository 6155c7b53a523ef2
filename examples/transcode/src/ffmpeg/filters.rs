//! Finds out whether ffmpeg has the filters that an option needs.

use super::{Failure, Tools, Unavailable, tool};

/// Fails with [`Unavailable`] if ffmpeg was built without one of the filters of this option.
pub(crate) fn check(tools: &Tools, names: &[&str], option: &str) -> Result<(), Unavailable> {
    let mut missing = names.to_vec();
    let mut command = tools.ffmpeg();
    command.arg("-filters");
    // A line is ` TSC lutrgb  V->V  Compute and apply a lookup table`.
    let remove_listed =
        |line: &str| missing.retain(|name| line.split_whitespace().nth(1) != Some(name));
    tool::lines(command, remove_listed).map_err(Unavailable)?;
    match missing.first() {
        None => Ok(()),
        Some(name) => Err(Unavailable(Failure::machine(format!(
            "this ffmpeg lacks the filter {name}, which {option} needs; install a complete ffmpeg, such as that of Debian"
        )))),
    }
}

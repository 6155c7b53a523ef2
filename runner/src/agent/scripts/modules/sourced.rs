//! The neighbors that a shell script reads with `source` or `.`, or starts, as in `python3 "$(dirname "$0")/step.py"`.

use crate::agent::scripts::has_extension;
use crate::agent::scripts::shell::ShellScript;
use std::path::{Path, PathBuf};

/// The texts with which a script finds its own directory.
const OWN_PATH: [&str; 3] = ["$0", "${0", "BASH_SOURCE"];

/// The files that a script may use. They need not exist.
#[derive(Default)]
pub(super) struct Neighbors {
    pub(super) sourced: Vec<PathBuf>,
    pub(super) programs: Vec<PathBuf>,
}

/// Returns the neighbors of a script. Variables are not followed: each is assumed to be one of `dirs`, unless the worker sets it.
pub(super) fn neighbors(script: &ShellScript, dirs: &[&Path]) -> Neighbors {
    let leaves_job = script
        .commands
        .iter()
        .any(|words| words[0] == "cd" && words[1..].iter().any(|word| is_own_variable(word)));
    let knows_place = OWN_PATH
        .iter()
        .any(|own| script.without_comments.contains(own));
    let mut neighbors = Neighbors::default();
    for words in &script.commands {
        let is_source = matches!(words[0].as_str(), "." | "source");
        for (index, word) in words.iter().enumerate() {
            let list = match index {
                1 if is_source => &mut neighbors.sourced,
                _ if has_extension(word) && knows_place => &mut neighbors.programs,
                _ => continue,
            };
            let path = if is_own_variable(word) {
                after_variables(word)
            } else {
                Some(word.as_str()).filter(|_| leaves_job && !word.starts_with('/'))
            };
            if let Some(path) = path {
                list.extend(dirs.iter().map(|dir| dir.join(path)));
            }
        }
    }
    neighbors
}

/// Whether a word begins with a variable or a substitution, and not with a directory of the job.
fn is_own_variable(word: &str) -> bool {
    let name = word.strip_prefix('$');
    name.is_some_and(|name| !name.trim_start_matches('{').starts_with("WORK_"))
}

/// Returns the relative path at the end of a word such as `${0%/*}/lib/a.sh`.
fn after_variables(word: &str) -> Option<&str> {
    let end = &word[word.rfind(['$', '}'])?..];
    Some(end.split_once('/')?.1.trim_start_matches('/'))
}

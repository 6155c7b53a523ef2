//! The environment of a run.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What the host that starts a run decides for all its workers. The cluster only stores it. It has at most 256 KiB.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RunEnvironment {
    /// For each stage, the path of each script below the directory of the pipeline, with its SHA-256 in lower-case hexadecimal digits.
    pub scripts: BTreeMap<String, BTreeMap<String, String>>,
    /// The variables of the locale and the time zone: `LANG`, `LANGUAGE`, `TZ`, and those that begin with `LC_`.
    pub variables: BTreeMap<String, String>,
}

impl RunEnvironment {
    /// Whether a run can set the variable with this name. Others, such as `PATH`, would let it choose the code that a worker runs.
    pub fn is_variable(name: &str) -> bool {
        let is_category = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_uppercase());
        matches!(name, "LANG" | "LANGUAGE" | "TZ")
            || name.strip_prefix("LC_").is_some_and(is_category)
    }

    /// Returns the size of all texts.
    pub fn bytes(&self) -> usize {
        let stages: usize = self.scripts.keys().map(String::len).sum();
        let pairs = self.pairs().map(|(name, value)| name.len() + value.len());
        stages + pairs.sum::<usize>()
    }

    /// Returns the scripts of all stages with their hashes, and the variables with their values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&String, &String)> {
        self.scripts.values().flatten().chain(&self.variables)
    }
}

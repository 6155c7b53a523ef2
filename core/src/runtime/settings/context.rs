//! Applies a *context*, which is the name of a cluster. It replaces all settings that belong to one cluster, also those that it
//! leaves out, so that no credential reaches a cluster for which it is not meant. Only flags add to it.

use super::contexts_file::{ContextsFile, Entry, SETTINGS, VARIABLE};
use super::load::{Given, collect, with_environment};
use super::{FlagValues, Origin, Pattern, Settings};
use crate::buckets::{self, ContextBucket};
use crate::output::Destination;
use crate::runtime::exit::Failure;
use std::cmp::Ordering;
use std::sync::Once;

impl Settings {
    /// Returns the names of all contexts.
    ///
    /// # Errors
    /// Their file cannot be used.
    pub fn context_names() -> Result<Vec<String>, Failure> {
        let file = with_environment(|it| ContextsFile::read(it).map_err(|problem| vec![problem]));
        Ok(file?.names())
    }

    /// Returns the settings of a context, and the defaults for all others.
    ///
    /// # Errors
    /// The context is missing or invalid.
    pub fn of_context(pattern: Pattern, name: &str) -> Result<Self, Failure> {
        let flags = FlagValues::from([("context", name.to_owned())]);
        with_environment(|variables| {
            let file = variables.iter().copied().find(|it| it.0 == VARIABLE);
            Self::load_from(pattern, &flags, file.as_slice())
        })
    }

    /// Returns the context of kubectl, if the context names one.
    pub fn kube_context(&self) -> Option<&str> {
        self.entry.as_ref()?.kube_context.as_deref()
    }

    /// Returns a variable for the bucket in `blobs`, also if the process has selected another context.
    pub fn blobs_variable(&self, name: &str) -> Option<String> {
        let url = self.blobs.as_ref().map_or("", |it| &it.0);
        buckets::variable_in(self.context_bucket(), url, name)
    }

    pub(super) fn context_bucket(&self) -> Option<&ContextBucket> {
        self.entry.as_ref()?.bucket.as_ref()
    }

    /// Returns the name of the context that these flags and the environment select, without reading the contexts file.
    pub fn selected_context(flags: &FlagValues) -> Option<String> {
        let name = with_environment(|variables| {
            let mut problems = Vec::new();
            let given = collect(flags, variables, &mut problems);
            if !problems.is_empty() {
                return Err(problems);
            }
            selected(&given).map_err(|problem| vec![problem])
        });
        name.ok()?
    }

    /// Returns the words by which advice names a setting if a context is selected, unless its variable still has an effect.
    pub fn name_in_context(setting: &str) -> Option<String> {
        let is_replaced = SETTINGS.iter().any(|(name, _)| *name == setting);
        is_replaced.then(|| format!("the context's `{setting}`"))
    }
}

/// Passes the setting of each `QUORATE_` variable in a text to `name`, and replaces the variable if that returns other words.
pub fn with_settings(text: &str, name: impl Fn(&str) -> Option<String>) -> String {
    let is_separator = |c: char| !c.is_ascii_uppercase() && !"_`".contains(c);
    let parts = text.split_inclusive(is_separator).map(|part| {
        let word = part.trim_end_matches(is_separator);
        let setting = word.trim_matches('`').strip_prefix("QUORATE_");
        match setting.and_then(|setting| name(&setting.to_lowercase())) {
            Some(words) => part.replace(word, &words),
            None => part.to_owned(),
        }
    });
    parts.collect()
}

/// Replaces the settings of the cluster with those of the selected context, if there is one. `given` has no defaults yet.
pub(super) fn apply(
    given: &mut Given,
    variables: &[(&str, &str)],
) -> Result<Option<Entry>, String> {
    let Some(name) = selected(given)? else {
        given.remove("context");
        return Ok(None);
    };
    given.retain(|name, (_, origin)| {
        matches!(origin, Origin::Flag(_)) || SETTINGS.iter().all(|(key, _)| key != name)
    });
    let file = ContextsFile::read(variables)?;
    let entry = file.entry(&name)?;
    for (key, text) in &entry.settings {
        let value = (text.clone(), Origin::File(file.path.clone()));
        given.entry(key).or_insert(value);
    }
    Ok(Some(entry))
}

/// Removes the context for a process that is no client.
pub(super) fn ignore(given: &mut Given) -> Result<(), String> {
    match given.remove("context") {
        Some((_, Origin::Flag(_))) => {
            Err("this command is no client of a cluster; remove --context".to_owned())
        }
        _ => Ok(()),
    }
}

/// Returns the name of the context, unless a source with a higher precedence names a cluster by its address.
fn selected(given: &Given) -> Result<Option<String>, String> {
    static WARNING: Once = Once::new();

    let Some((name, origin)) = given.get("context") else {
        return Ok(None);
    };
    let addresses = ["store", "servers"].into_iter();
    let addresses = addresses.filter_map(|key| Some((key, &given.get(key)?.1)));
    if let Some((key, other)) = addresses.max_by_key(|(_, it)| precedence(it)) {
        match (precedence(other).cmp(&precedence(origin)), origin) {
            (Ordering::Greater, _) => return Ok(None),
            (Ordering::Equal, Origin::Flag(_)) => {
                return Err(format!(
                    "--context and --{key} each name a cluster; pass only one of them"
                ));
            }
            (Ordering::Equal, _) => WARNING.call_once(|| {
                Destination::Stderr.line(format_args!(
                    "warning: the context {name:?} (from {origin}) overrides {key} (from {other}); remove one of them"
                ));
            }),
            (Ordering::Less, _) => {}
        }
    }
    Ok(Some(name.clone()))
}

fn precedence(origin: &Origin) -> u8 {
    match origin {
        Origin::Default => 0,
        Origin::File(_) => 1,
        Origin::Environment(_) => 2,
        Origin::Flag(_) => 3,
    }
}

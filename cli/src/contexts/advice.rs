//! Adapts the remedies in messages to a context. A command that is copied without it would act on another cluster.

use crate::pipeline::watch::release::quoted;
use quorate_core::runtime::Settings;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The commands that remedies name, and that take `--context`.
const COMMANDS: [&str; 19] = [
    "batch",
    "blobs",
    "cluster add",
    "cluster promote",
    "cluster remove",
    "cluster replace",
    "cluster snapshot",
    "cluster status",
    "cluster upgrade",
    "doctor",
    "election",
    "jobs",
    "pipeline",
    "queue",
    "schedule",
    "submit",
    "watch-dir",
    "why",
    "work",
];

/// The contexts that the command uses. `None` is a cluster without one.
static USED: Mutex<BTreeSet<Option<String>>> = Mutex::new(BTreeSet::new());

/// Records that the command uses these settings.
pub(crate) fn record(settings: &Settings) {
    let mut used = USED.lock().unwrap_or_else(PoisonError::into_inner);
    used.insert(settings.context.clone());
}

/// Adapts a message to the contexts that the command uses.
pub(crate) fn for_command(message: &str) -> String {
    let used = USED.lock().unwrap_or_else(PoisonError::into_inner);
    match Vec::from_iter(&*used)[..] {
        [Some(name)] => adapted(message, name),
        [Some(_), ..] => Settings::in_terms_of_context(message),
        _ => message.to_owned(),
    }
}

/// Adapts a message to one context.
pub(crate) fn adapted(message: &str, context: &str) -> String {
    let message = Settings::in_terms_of_context(message);
    let needs_flag = |rest: &str| {
        COMMANDS.iter().any(|it| rest.starts_with(it))
            && !["--context", "--local"].iter().any(|it| rest.contains(it))
    };
    let adapt = |part: &str| match part.strip_prefix("quorate ") {
        Some(rest) if needs_flag(rest) => format!("quorate --context {} {rest}", quoted(context)),
        _ => part.to_owned(),
    };
    Vec::from_iter(message.split('`').map(adapt)).join("`")
}

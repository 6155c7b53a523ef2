//! Decides which settings the queue and its dead-letter queues get in the target.

use super::Cluster;
use crate::machine::{QueueView, Settings};
use quorate_core::error::Error;
use quorate_core::text::count;
use quorate_core::types::Name;

/// A queue in the target.
#[derive(Debug)]
pub(super) struct TargetQueue {
    pub(super) name: Name,
    pub(super) settings: Settings,
    /// The queue before the move.
    pub(super) existing: Option<QueueView>,
}

impl TargetQueue {
    /// Whether it already has the chosen settings.
    pub(super) fn has_settings(&self) -> bool {
        self.existing
            .as_ref()
            .is_some_and(|queue| as_configured(&queue.settings) == self.settings)
    }
}

/// Returns the settings of a view without the default retention of dead jobs.
fn as_configured(settings: &Settings) -> Settings {
    Settings {
        dead_retention_ms: settings.own_dead_retention_ms(),
        ..settings.clone()
    }
}

/// Whether these are the settings of a queue that a job or a worker has created.
fn is_default(settings: &Settings) -> bool {
    [Settings::default(), Settings::with_first_quota()].contains(settings)
}

/// Returns the names of the settings that differ.
fn differences(one: &Settings, other: &Settings) -> String {
    let [one, other] = [one, other].map(|it| serde_json::to_value(it).unwrap_or_default());
    let fields = one.as_object().into_iter().flatten();
    let different = fields.filter(|(name, value)| other[name] != **value);
    Vec::from_iter(different.map(|(name, _)| name.as_str())).join(", ")
}

/// Says how dead letters get to the target. Those that move with the dead-letter queue lose their origin and their error.
fn dead_letters_advice(source: &Cluster, dead_letter_queue: &Name, origin: &Name) -> String {
    format!(
        "to take those of {origin} along as new jobs, run `quorate queue redrive {dead_letter_queue} --origin {origin} --context {}`, \
         and move {origin} again",
        source.name
    )
}

/// Returns the queue, followed by its chain of dead-letter queues. Each gets the settings of the source, unless somebody has
/// configured it in the target.
pub(super) async fn choose(
    source: &Cluster,
    target: &Cluster,
    queue: &QueueView,
    warnings: &mut Vec<String>,
) -> Result<Vec<TargetQueue>, Error> {
    let (from, to) = (&source.name, &target.name);
    let (mut chain, mut next) = (Vec::<TargetQueue>::new(), Some(queue.clone()));
    while let Some(queue) = next.take() {
        let (name, waiting) = (queue.name, queue.counts.waiting());
        let existing = target.queue(&name).await?;
        ensure!(
            existing.as_ref().is_none_or(|it| it.temporary_ms.is_none()),
            NotEmpty,
            "queue {name} is temporary in {to}, and could lose jobs; delete it there"
        );
        let carried = as_configured(&queue.settings);
        let own = existing
            .as_ref()
            .map(|queue| as_configured(&queue.settings));
        let settings = own
            .filter(|own| !is_default(own))
            .unwrap_or_else(|| carried.clone());
        if settings != carried {
            let fields = differences(&settings, &carried);
            warnings.push(format!(
                "queue {name} keeps its own settings in {to}, which differ in {fields}"
            ));
        }
        if let Some(origin) = chain.last().map(|origin| &origin.name)
            && waiting > 0
        {
            let jobs = count(waiting, "job");
            warnings.push(format!(
                "the dead-letter queue {name} keeps its {jobs} in {from}; list them with `quorate jobs list {name} --context {from}`; {}",
                dead_letters_advice(source, &name, origin)
            ));
        }
        if let Some(dead_letter) = &queue.settings.dead_letter
            && chain.iter().all(|it| it.name != *dead_letter)
        {
            next = source.queue(dead_letter).await?;
        }
        chain.push(TargetQueue {
            name,
            settings,
            existing,
        });
    }
    Ok(chain)
}

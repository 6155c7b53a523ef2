//! Decides which settings the queue and its dead-letter queues get in the target.

use super::Cluster;
use crate::machine::{QueueView, Settings, limits};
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
            .is_some_and(|it| it.settings == self.settings)
    }
}

/// Whether these are the settings of a queue that a job or a worker has created.
fn is_default(settings: &Settings) -> bool {
    let defaults = [1, limits::DISK_LEVEL].map(|level| Settings::for_cluster().at_level(level));
    defaults.contains(settings)
}

/// Returns the names of the settings that differ.
fn differences(one: &Settings, other: &Settings) -> String {
    let [one, other] = [one, other].map(|it| serde_json::to_value(it).unwrap_or_default());
    let fields = one.as_object().into_iter().flatten();
    let different = fields.filter(|(name, value)| other[name] != **value);
    Vec::from_iter(different.map(|(name, _)| name.as_str())).join(", ")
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
        let own = existing.as_ref().map(|it| &it.settings);
        let settings = own.filter(|it| !is_default(it)).unwrap_or(&queue.settings);
        if *settings != queue.settings {
            let fields = differences(settings, &queue.settings);
            warnings.push(format!(
                "queue {name} keeps its own settings in {to}, which differ in {fields}"
            ));
        }
        if !chain.is_empty() && waiting > 0 {
            let jobs = count(waiting, "job");
            warnings.push(format!(
                "the dead-letter queue {name} keeps its {jobs} in {from}; move that queue too"
            ));
        }
        if let Some(dead_letter) = &queue.settings.dead_letter
            && chain.iter().all(|it| it.name != *dead_letter)
        {
            next = source.queue(dead_letter).await?;
        }
        chain.push(TargetQueue {
            name,
            settings: settings.clone(),
            existing,
        });
    }
    Ok(chain)
}

//! Reports the stages of a run that lack their workers, with the command that helps.

use super::{Mode, release};
use crate::advice::Adviser;
use crate::tunnel;
use quorate_core::fixed_words::Lack;
use quorate_work_queue::Queue;
use quorate_work_queue::pipelines::RunView;
use quorate_work_queue::queues::Name;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The time for which a stage lacks its workers before this is reported, because they may be starting.
const REPORT_AFTER: Duration = Duration::from_millis(2_500);
/// The interval at which the remedy is determined again.
const REVIEW_EVERY: Duration = Duration::from_secs(15);

/// The reports about the stages of one run.
#[derive(Default)]
pub(super) struct Reports {
    due: BTreeMap<Name, Instant>,
    last: BTreeMap<Name, String>,
}

impl Reports {
    /// Returns the lines that are due and new.
    pub(super) async fn next(
        &mut self,
        queue: &Queue,
        run: &RunView,
        mode: Mode,
        lacks: &BTreeMap<Name, Lack>,
        adviser: &Adviser,
    ) -> String {
        self.due.retain(|stage, _| lacks.contains_key(stage));
        let (mut lines, now) = (String::new(), Instant::now());
        for (stage, &lack) in lacks {
            let due = self.due.entry(stage.clone()).or_insert(now + REPORT_AFTER);
            if now < *due {
                continue;
            }
            *due = now + REVIEW_EVERY;
            if let Some(remedy) = remedy(queue, run, mode, stage, lack, adviser).await
                && self.last.get(stage) != Some(&remedy)
            {
                lines += &format!("stage {stage} lacks its workers: {remedy}\n");
                self.last.insert(stage.clone(), remedy);
            }
        }
        lines
    }
}

async fn remedy(
    queue: &Queue,
    run: &RunView,
    mode: Mode,
    name: &Name,
    lack: Lack,
    adviser: &Adviser,
) -> Option<String> {
    if mode == Mode::Local {
        let text = "if this host has the resources of the stage, repeat this command with --provides NAME=VALUE";
        return (lack == Lack::Resources).then(|| text.to_owned());
    }
    let pipeline = &run.pipeline;
    let stored = queue
        .pipeline(pipeline.as_str(), Some(run.version))
        .await
        .ok()?;
    let stage = stored.spec.stages.iter().find(|it| it.name == *name)?;
    let has_command = !stage.command.is_empty() || stage.http.is_some();
    let blobs = adviser.blobs_flag();
    let work = if has_command {
        let command = [
            "pipeline",
            "work",
            release::file(),
            "--stage",
            name.as_str(),
        ];
        adviser.command_line([&command[..], &blobs].concat())
    } else {
        let command = ["work", stage.queue.as_ref()?.as_str()];
        adviser.command_line([&command[..], &blobs, &["--", "COMMAND"]].concat())
    };
    Some(match (lack, tunnel::kubectl().filter(|_| has_command)) {
        (Lack::Command, kubectl) => {
            if let Some(kubectl) = kubectl {
                release::look_up_chart(kubectl).await;
            }
            let command = kubectl.map_or(work, |it| release::upgrade(it, pipeline));
            format!(
                "they have another file than this run; if theirs is outdated, replace them with `{command}`"
            )
        }
        (_, Some(kubectl)) => {
            // Stages with the same queue share the pods of one of them.
            let sharing = stored
                .spec
                .stages
                .iter()
                .filter(|it| it.queue == stage.queue);
            release::remedy(
                kubectl,
                pipeline,
                &Vec::from_iter(sharing.map(|it| it.name.as_str())),
            )
            .await
        }
        (Lack::Workers, None) => format!("start one with `{work}`"),
        (Lack::Resources, None) => {
            format!("start one with `{work}`, and name its resources with --provides")
        }
    })
}

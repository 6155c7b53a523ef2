//! Decides which run serves a request in edition 1. It does no I/O.
//!
//! There is no cache, so a new run repeats all work. An unfinished run with the same input therefore continues, even with corrected
//! commands. Only the queue knows whether it can, so the decision has a part before that attempt and a part after it.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use super::key::RunKey;
use crate::choice::ResumeOptions;
use crate::choice::known::{KnownRun, cancel_hint, check_alone};
use crate::error::Result;
use crate::event::Event;
use quorate_work_queue::pipelines::RunState;
use quorate_work_queue::queues::Name;

/// A request, and the earlier runs of its pipeline.
pub(super) struct Choice<'a> {
    pub(super) pipeline: &'a Name,
    /// The stored version.
    pub(super) version: u64,
    /// Oldest first.
    pub(super) runs: &'a [KnownRun],
    pub(super) derived: &'a RunKey,
    pub(super) own_key: Option<&'a str>,
    pub(super) fingerprint: u64,
    /// An image of the pipeline that has no digest.
    pub(super) unpinned_image: Option<&'a str>,
    pub(super) options: &'a ResumeOptions,
    pub(super) is_local: bool,
}

/// The request that starts a run, or returns the one with its key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) key: String,
    /// Whether a completed run with this key does not count.
    pub(super) again: bool,
}

impl<'a> Choice<'a> {
    /// Returns the key of the request. That of an earlier run has precedence, because this host may lack the scripts.
    pub(super) fn key(&self) -> String {
        match (self.own_key, self.same()) {
            (Some(key), _) => key.to_owned(),
            (None, Some(run)) => run.key.clone(),
            (None, None) => self.derived.text(),
        }
    }

    /// Returns the run that is moved to the current commands. A local one always is, because no other command could retry its jobs.
    pub(super) fn run_to_resume(&self) -> Option<&'a KnownRun> {
        let run = self.unfinished()?;
        let is_corrected = self.same().is_none() || run.version != self.version;
        let waits_for_correction = run.state == RunState::Held && is_corrected;
        (self.options.is_requested() || self.is_local || waits_for_correction).then_some(run)
    }

    /// Returns the request that follows the attempt to resume.
    pub(super) fn start(&self, is_resumed: bool) -> Result<Start> {
        // A script can be corrected during a run, which then keeps the key with the old script.
        let running = self
            .unfinished()
            .filter(|run| !is_resumed && self.derived.has_commands_of(&run.key));
        let key = running.map_or_else(|| self.key(), |run| run.key.clone());

        let must_repeat = self.options.from.is_some() || self.rebuilt_image().is_some();
        let again = must_repeat && self.same().is_some_and(|run| run.state.is_final());
        let is_new = !is_resumed && (again || self.newest(|run| run.key == key).is_none());
        if self.is_local && is_new {
            check_alone(self.pipeline, self.runs)?;
        }
        Ok(Start { key, again })
    }

    /// Explains why a new run has started, if the user may expect otherwise.
    pub(super) fn explain_new_run(&self, start: &Start, is_resumed: bool) -> Option<Event> {
        if start.again {
            return Some(match self.rebuilt_image() {
                Some(image) => Event::notice(format_args!(
                    "a new run has started, because {image} may have been rebuilt; pin it by its digest, or write edition = 2"
                )),
                None => Event::notice(
                    "the run with this key is completed, so a new one has started, which repeats all stages",
                ),
            });
        }
        let held = self.newest(|run| run.state == RunState::Held && RunKey::is_derived(&run.key));
        if let Some(held) = held
            && self.unfinished().is_none()
        {
            let text = format!(
                "a new run has started, because the held run {} has another input; a changed file counts as another one",
                held.id
            );
            let hint = cancel_hint(self.is_local, "", self.pipeline, held.id, "ends that run");
            return Some(Event::notice(text).with_hint(hint));
        }
        let finds_nothing = self.options.is_requested() && !is_resumed;
        finds_nothing
            .then(|| Event::notice("no unfinished run has this input, so a new one has started"))
    }

    /// Returns the newest run with the key of the request.
    pub(super) fn same(&self) -> Option<&'a KnownRun> {
        self.newest(|run| match self.own_key {
            Some(key) => run.key == key,
            None => self.derived.matches(&run.key),
        })
    }

    /// Returns the unfinished run for this input: the one with the same key, or else one with other commands or scripts.
    fn unfinished(&self) -> Option<&'a KnownRun> {
        let is_similar = |run: &KnownRun| {
            let has_input =
                RunKey::is_derived(&run.key) && run.fingerprint == Some(self.fingerprint);
            let is_related = has_input || self.derived.has_commands_of(&run.key);
            self.own_key.is_none() && !run.state.is_final() && is_related
        };
        let run = self.same().or_else(|| self.newest(is_similar))?;
        let has_input = run
            .fingerprint
            .is_none_or(|stored| stored == self.fingerprint);
        (has_input && !run.state.is_final()).then_some(run)
    }

    /// Returns an image whose content the key does not cover. A local key has the digests.
    fn rebuilt_image(&self) -> Option<&'a str> {
        self.unpinned_image
            .filter(|_| !self.is_local && self.own_key.is_none())
    }

    fn newest(&self, matches: impl Fn(&KnownRun) -> bool) -> Option<&'a KnownRun> {
        let counts = |run: &KnownRun| run.state != RunState::Cancelled && !run.key.is_empty();
        self.runs.iter().rfind(|run| counts(run) && matches(run))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::choice::tests::{number, options, runs, spec};
    use std::path::Path;

    /// Decides a request for input 7. Each attempt to resume succeeds.
    fn decide(flags: &str, earlier: &str) -> String {
        let key_of = |command, input| RunKey::new(&spec(command), Path::new(""), input);
        let derived = key_of("new", 7);
        let names = [
            ("same", derived.text()),
            ("old", key_of("old", 7).text()),
            ("other", key_of("new", 8).text()),
        ];
        let choice = Choice {
            pipeline: &Name::new("p").unwrap(),
            version: 2,
            runs: &runs(earlier, &names),
            derived: &derived,
            own_key: flags.contains("--key").then_some("mine"),
            fingerprint: 7,
            unpinned_image: flags.contains("tagged").then_some("ffmpeg:latest"),
            options: &options(flags),
            is_local: flags.contains("--local"),
        };
        let resumed = choice.run_to_resume();
        let start = match choice.start(resumed.is_some()) {
            Ok(start) => start,
            Err(error) => return error.message(),
        };
        let name = names.iter().find(|(_, key)| *key == start.key);
        let mut text = format!(
            "start {}",
            name.map_or(start.key.as_str(), |(name, _)| name)
        );
        if let Some(run) = resumed {
            text = format!("resume {}, {text}", number(run.id));
        }
        text + if start.again { " again" } else { "" }
    }

    #[test]
    fn each_request_gets_its_run() {
        for (flags, earlier, expected) in [
            ("", "", "start same"),
            ("", "same", "start same"),
            ("", "same completed", "start same"),
            ("", "same stuck", "start same"),
            ("", "old", "start same"),
            ("", "old stuck", "resume 1, start same"),
            ("", "other other-input stuck", "start same"),
            ("--resume", "old", "resume 1, start same"),
            ("--resume", "old cancelled", "start same"),
            ("--from", "same completed", "start same again"),
            ("tagged", "same completed", "start same again"),
            ("tagged --local", "same completed", "start same"),
            ("tagged --key", "mine completed", "start mine"),
            ("--key", "old stuck", "start mine"),
            ("--key", "mine stuck old-version", "resume 1, start mine"),
            ("--local", "same stuck", "resume 1, start same"),
            ("--local", "other other-input stuck", "start same"),
            (
                "--local",
                "other other-input",
                "run r10000000000000001 has another input or other stages, and is unfinished",
            ),
        ] {
            assert_eq!(decide(flags, earlier), expected, "{flags} after {earlier}");
        }
    }
}

//! What a result was made from, and which files it consists of. This outlasts the run, the cluster and the local state.

use super::file::{Content, File, shown};
use super::tally::Facts;
use crate::film::settings::Settings;
use anyhow::bail;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Files by their names in the directory of a result. A result that is one file has the empty name.
pub(super) type Files<T> = BTreeMap<String, T>;

/// It is stored as JSON. A new field needs a default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Changes when a delivery ends, so that the next encoding of the film is a new run.
    pub(super) generation: u32,
    /// The path or the URL of the source.
    pub(super) source: String,
    pub(super) content: Content,
    /// For a good result, they permit only the losses that it has.
    pub(super) settings: Settings,
    /// The figures of a good result, or the reason of a failure.
    pub(super) outcome: Result<Facts, String>,
    pub(super) files: Files<Content>,
    /// During a delivery, the files of the former result.
    pub(super) former: Files<Content>,
}

impl Record {
    pub(super) fn new(
        source: &File,
        content: Content,
        settings: Settings,
        outcome: Result<Facts, String>,
    ) -> Self {
        Self {
            generation: 0,
            source: source.location().to_string_lossy().into(),
            content,
            settings,
            outcome,
            files: Files::new(),
            former: Files::new(),
        }
    }

    /// Whether these settings would have the same outcome. A further permission changes no good result, but may end a failure.
    pub(super) fn holds_for(&self, settings: &Settings) -> bool {
        let (then, mut now) = (essence(&self.settings), essence(settings));
        if self.outcome.is_ok() {
            now.accept_damage &= then.accept_damage;
            now.tracks.drop.clone_from(&then.tracks.drop);
            now.tracks.drop.retain(|it| settings.tracks.may_drop(*it));
        }
        then == now
    }

    /// Returns those among the existing files that are as they were written.
    pub(super) async fn own(&mut self, existing: &Files<File>) -> anyhow::Result<Files<Content>> {
        let mut own = Files::new();
        for (name, content) in self.former.iter_mut().chain(&mut self.files) {
            if let Some(file) = existing.get(name)
                && file.has(content).await?
            {
                own.insert(name.clone(), content.clone());
            }
        }
        Ok(own)
    }

    /// Whether the result is complete, if it has these [own](Self::own) files.
    pub(super) fn is_whole(&self, own: &Files<Content>) -> bool {
        self.former.is_empty() && self.files == *own
    }
}

/// Returns the settings without those that do not change the film.
pub(super) fn essence(settings: &Settings) -> Settings {
    Settings {
        package: Some(settings.package()),
        threads: 0,
        measure: false,
        ..settings.clone()
    }
}

/// Fails if an existing file whose name `is_needed` is not among the `own` files of the record.
pub(super) fn check_replaceable(
    record: Option<&Record>,
    own: &Files<Content>,
    existing: &Files<File>,
    is_needed: impl Fn(&str) -> bool,
) -> anyhow::Result<()> {
    let Some((name, file)) = existing
        .iter()
        .find(|(name, _)| is_needed(name) && !own.contains_key(*name))
    else {
        return Ok(());
    };
    let why = match record.is_some_and(|it| it.files.contains_key(name)) {
        true => "was changed after it was written",
        false => "exists, and no batch has written it",
    };
    bail!(
        "{} {why}; move or delete it to transcode this film",
        shown(&file.location())
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::film::property::Property;

    /// Later versions must read this, or they would take all results for foreign files.
    const STORED: &str = r#"{"generation":7,"source":"/films/a.mov","content":{"size":9,"sha256":"ab","version":null},
        "settings":{"package":null,"crf":20,"audio":"all","subtitles":"all","drop":["data"]},"former":{},
        "outcome":{"Ok":{"bytes":5,"length_s":1.5,"renditions":"640×360","ssim":null,"checks":9,"notes":[]}},
        "files":{"":{"size":5,"sha256":"cd","version":"ef"}}}"#;

    #[test]
    fn a_further_permission_repeats_only_a_failure() {
        let good: Record = serde_json::from_str(STORED).unwrap();
        let failed = Record {
            outcome: Err(String::new()),
            ..good.clone()
        };
        let holds = |change: fn(&mut Settings)| {
            let mut settings = good.settings.clone();
            change(&mut settings);
            [good.holds_for(&settings), failed.holds_for(&settings)]
        };
        assert_eq!(
            holds(|it| (it.threads, it.measure) = (4, true)),
            [true, true]
        );
        assert_eq!(holds(|it| it.accept_damage = true), [true, false]);
        assert_eq!(
            holds(|it| it.tracks.drop = vec![Property::All]),
            [true, false]
        );
        assert_eq!(holds(|it| it.tracks.drop.clear()), [false, false]);
        assert_eq!(holds(|it| it.crf = None), [false, false]);
    }
}

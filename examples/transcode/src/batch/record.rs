//! What a result was made from, and which files it consists of. This outlasts the run, the cluster and the local state.

use super::file::{Content, File, shown};
use super::tally::Facts;
use crate::film::cause::Cause;
use crate::film::copy::Copied;
use crate::film::property::Property;
use crate::film::settings::{Package, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Files by their names in the directory of a result. A result that is one file has the empty name.
pub(super) type Files<T> = BTreeMap<String, T>;

/// The edition of the records that this version writes. Those of version 0.1.2 have 0. Raise it when films convert that an
/// earlier version has refused, so that their failures are tried once more.
const EDITION: u32 = 1;

/// It is stored as JSON. A new field needs a default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Changes when a delivery ends, so that the next encoding of the film is a new run.
    pub(super) generation: u32,
    /// The path or the URL of the source.
    pub(super) source: String,
    pub(super) content: Content,
    /// As the user gave them. For a good result, they accept damage only if the source has some.
    pub(super) settings: Settings,
    /// The form of a good result, if it can differ from that in the settings.
    #[serde(default)]
    pub(super) package: Option<Package>,
    #[serde(default)]
    edition: u32,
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
            package: None,
            edition: EDITION,
            outcome,
            files: Files::new(),
            former: Files::new(),
        }
    }

    /// Reads a record of any version.
    pub(super) fn parse(json: &[u8]) -> Option<Self> {
        let mut record: Self = serde_json::from_slice(json).ok()?;
        if let (0, Ok(facts)) = (record.edition, &mut record.outcome) {
            // Version 0.1.2 has stored the losses as the setting. For one film, that can be `all`, which meant today's default.
            let losses = record.settings.tracks.drop.iter();
            let current = |lost: &Property| {
                if *lost == Property::All {
                    Property::Default
                } else {
                    *lost
                }
            };
            facts.left_out = losses.map(current).collect();
        }
        Some(record)
    }

    /// Whether it is from version 0.1.2, and nobody has looked at the tags of its result yet.
    pub(super) fn is_old(&self) -> bool {
        self.edition < EDITION
    }

    /// Notes whether the result of an old record lacks the tags that galleries read.
    pub(super) fn upgrade(&mut self, lacks_tags: bool) {
        self.edition = EDITION;
        if let Ok(facts) = &mut self.outcome {
            facts.lacks_tags = lacks_tags;
        }
    }

    pub(super) fn package(&self) -> Package {
        self.package.unwrap_or(self.settings.package())
    }

    /// Returns why the picture of a good result is a copy.
    pub(super) fn copied(&self) -> Option<Copied> {
        self.outcome.as_ref().ok()?.copied
    }

    /// Whether `--only-if-smaller` has made the result a copy.
    pub(super) fn is_copy_for_size(&self) -> bool {
        matches!(self.copied(), Some(Copied::Tracks | Copied::File))
    }

    /// Returns the reason of a failure that these settings would repeat. A further permission may end it.
    pub(super) fn failure_with(&self, settings: &Settings) -> Option<&str> {
        let would_repeat = !self.is_old() && stated(&self.settings) == stated(settings);
        self.outcome
            .as_ref()
            .err()
            .filter(|_| would_repeat)
            .map(String::as_str)
    }

    /// Whether these settings accept a good result. A loss or damage that an earlier command has accepted stays accepted, unless
    /// `--drop` has a list without that loss.
    pub(super) fn is_accepted_by(&self, settings: &Settings) -> bool {
        let Ok(facts) = &self.outcome else {
            return false;
        };
        let tracks = &settings.tracks;
        tracks.drop.is_empty() || facts.left_out.iter().all(|lost| tracks.may_drop(*lost))
    }

    /// Whether these settings ask for the same result from any source. A permission changes no result.
    pub(super) fn has_request(&self, settings: &Settings) -> bool {
        without_permissions(&self.settings) == without_permissions(settings)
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
fn stated(settings: &Settings) -> Settings {
    Settings {
        threads: 0,
        measure: false,
        encoder: settings.encoder.normalized(settings.codec),
        ..settings.clone()
    }
}

/// Returns the settings that decide about the content of a result.
pub(super) fn without_permissions(settings: &Settings) -> Settings {
    let mut request = stated(settings);
    request.accept_damage = false;
    request.tracks.drop.clear();
    request
}

/// Returns the settings in the key of an unfinished film. Their JSON must not change, or an upgrade discards its chunks.
pub(super) fn essence(settings: &Settings) -> Settings {
    stated(settings).with_package(settings.package())
}

/// The reasons why a file in the output is not replaced.
pub(super) const EDITED: &str = "was changed after it was written";
pub(super) const FOREIGN: &str = "exists, and no batch has written it";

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
    let is_edited = record.is_some_and(|record| record.files.contains_key(name));
    let why = if is_edited { EDITED } else { FOREIGN };
    let name = shown(&file.location());
    Err(Cause::NameTaken
        .refusal(format_args!("{name} {why}"))
        .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read this, or they would take all results for foreign files.
    const STORED: &str = r#"{"generation":7,"source":"/films/a.mov","content":{"size":9,"sha256":"ab","version":null},
        "settings":{"package":null,"crf":20,"audio":"all","subtitles":"all","drop":["data"]},"former":{},
        "outcome":{"Ok":{"bytes":5,"length_s":1.5,"renditions":"640×360","ssim":null,"checks":9,"notes":[]}},
        "files":{"":{"size":5,"sha256":"cd","version":"ef"}}}"#;

    #[test]
    fn a_further_permission_repeats_only_a_failure() {
        let good = Record::parse(STORED.as_bytes()).unwrap();
        let failed = Record {
            outcome: Err(String::new()),
            edition: EDITION,
            ..good.clone()
        };
        let holds = |change: fn(&mut Settings)| {
            let mut settings = good.settings.clone();
            change(&mut settings);
            let is_good = good.is_accepted_by(&settings) && good.has_request(&settings);
            [is_good, failed.failure_with(&settings).is_some()]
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
        assert_eq!(holds(|it| it.tracks.drop.clear()), [true, false]);
        assert_eq!(
            holds(|it| it.tracks.drop = vec![Property::Nothing]),
            [false, false]
        );
        assert_eq!(holds(|it| it.crf = None), [false, false]);
    }

    #[test]
    fn a_failure_of_an_older_version_is_tried_again() {
        let mut failed = Record::parse(STORED.as_bytes()).unwrap();
        failed.outcome = Err(String::new());
        assert_eq!(failed.failure_with(&failed.settings), None);
    }
}

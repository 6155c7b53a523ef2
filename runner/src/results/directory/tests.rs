//! Tests sequences of updates. The word `INPUT:PATH=CONTENT` is a result, and `INPUT` alone is an input without one.

use super::record::{Maker, Source};
use super::root::Root;
use super::scope::Work;
use super::*;
use quorate_work_queue::files::Blob;
use std::fs;
use std::path::PathBuf;

struct Site(tempfile::TempDir);

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Complete,
    Held,
    Prune,
    SkippedAndPrune,
    OtherParams,
    OtherStage,
    OtherOptions,
    UnknownOptions,
}

impl Site {
    async fn with(results: &str) -> Self {
        let site = Self(tempfile::tempdir().unwrap());
        fs::create_dir(site.path("out")).unwrap();
        site.run(results).await.unwrap();
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    async fn run(&self, results: &str) -> Result<(), String> {
        self.update("p", Mode::Complete, results).await
    }

    /// The content `!` cannot be fetched, which interrupts the update.
    async fn update(&self, pipeline: &str, mode: Mode, results: &str) -> Result<(), String> {
        let lost = Blob {
            uri: "lost".into(),
            sha256: "00".into(),
            size: 1,
        };
        let maker = Maker {
            stage: Name::new(if mode == Mode::OtherStage { "t" } else { "s" }).unwrap(),
            params: (mode == Mode::OtherParams).to_string(),
            run_ms: 0,
            options: (mode != Mode::UnknownOptions)
                .then(|| (mode == Mode::OtherOptions).to_string()),
            payload: None,
            inputs: None,
        };
        let (mut wanted, mut sources) = (Vec::new(), BTreeSet::new());
        for word in results.split(' ') {
            let (input, result) = word.split_once(':').unwrap_or((word, ""));
            sources.extend((input != NO_INPUT).then(|| Source::File(input.into())));
            if let Some((path, text)) = result.split_once('=') {
                let content = match text {
                    "!" => Content::File(&lost),
                    text => Content::Result(text.as_bytes()),
                };
                wanted.push(ResultFile {
                    path: path.into(),
                    input,
                    index: 0,
                    content,
                    sha256: String::new(),
                    maker: maker.clone(),
                });
            }
        }
        for file in wanted.iter_mut().filter(|file| file.input == NO_INPUT) {
            file.maker.inputs = Some(format!("{sources:?}"));
        }
        let (path, pipeline) = (&self.path("out"), &Name::new(pipeline).unwrap());
        let root = Some(Root {
            inputs: self.path(""),
            results: path.clone(),
            current: self.path(""),
        });
        let scope = Scope {
            root,
            sources,
            completeness: match mode {
                Mode::Held => Completeness::Unfinished,
                Mode::SkippedAndPrune => Completeness::Skipped,
                _ => Completeness::Complete,
            },
            prunes: matches!(mode, Mode::Prune | Mode::SkippedAndPrune),
            params: maker.params.clone(),
            options: maker.options.clone(),
            renewed: wanted
                .iter()
                .map(|file| Work::of(file.input, &file.maker))
                .collect(),
            ..Scope::default()
        };
        let directory = Directory {
            path,
            definition: &Definition::of(pipeline.as_str()).unwrap(),
            prune: Prune::No,
            inputs: None,
            history: &History::default(),
            events: &Events::ignored(),
        };
        let record = directory.read_record(None).unwrap();
        let written = Box::pin(directory.write(&record, &scope, wanted, None)).await;
        written.map(drop).map_err(|failure| failure.message())
    }

    /// Returns all directories and files, except for the records.
    fn list(&self) -> String {
        let (mut all, mut dirs) = (BTreeSet::new(), vec![String::new()]);
        while let Some(dir) = dirs.pop() {
            for entry in self
                .path("out")
                .join(&dir)
                .read_dir()
                .unwrap()
                .map(Result::unwrap)
            {
                let name = format!("{dir}{}", entry.file_name().display());
                if entry.path().is_dir() {
                    dirs.push(format!("{name}/"));
                    all.insert(format!("{name}/"));
                } else if !name.starts_with(".quorate-results-") {
                    all.insert(format!(
                        "{name}={}",
                        fs::read_to_string(entry.path()).unwrap()
                    ));
                }
            }
        }
        Vec::from_iter(all).join(" ")
    }
}

#[tokio::test]
async fn only_the_results_of_the_inputs_of_a_complete_run_are_removed() {
    use Mode::{
        Complete, Held, OtherOptions, OtherParams, OtherStage, Prune, SkippedAndPrune,
        UnknownOptions,
    };
    for (first, mode, second, error, expected) in [
        ("a:x=1 a:d/e/y=1 b:z=1", Complete, "a:x=2", "", "x=2 z=1"),
        ("a:x=1", Complete, "a", "", "x=1"),
        ("a:x=1", Prune, "a", "", ""),
        ("a:x=1", Complete, "a b:x=2", "old result of a", "x=1"),
        ("gone:x=1 a:y=1 :z=1", SkippedAndPrune, "a", "", "y=1 z=1"),
        ("a:x=1 a:y=1", OtherOptions, "a:y=2", "", "x=1 y=2"),
        ("a:x=1 a:y=1", UnknownOptions, "a:y=2", "", "x=1 y=2"),
        ("a:x=1 a:y=1", OtherParams, "a:y=2 a:z=2", "", "x=1 y=2 z=2"),
        ("a:x=1", OtherParams, "a", "", "x=1"),
        ("a:x=1", OtherParams, "a:x/y=2", "old result of a", "x=1"),
        ("a:x=1 a:y=1", OtherStage, "a:y=2", "", "x=1 y=2"),
        ("a:x=1 a:y=1", Held, "a:x=2", "", "x=2 y=1"),
        ("a:x=1", Complete, "a:x/y=2", "", "x/ x/y=2"),
        ("a:x/d/y=1 a:x/z=1", Complete, "a:x=2", "", "x=2"),
        (
            "a:x/y=1 b:x/z=1",
            Complete,
            "a:x=2",
            "result of b",
            "x/ x/y=1 x/z=1",
        ),
        ("a:x=1 b:y=2", Complete, "a:y=1 b:x=2", "", "x=2 y=1"),
        ("gone:x=1", Complete, "a:x=2 a:y=2", "--prune", "x=1 y=2"),
        ("gone:x=1 gone:y=1 b:z=1", Prune, "a:x=2", "", "x=2 z=1"),
        (
            "a:x=1",
            Complete,
            "a:x=2 b:x=3 b:y=3",
            "both need x",
            "x=1 y=3",
        ),
        ("a", Complete, "a:x=1 b:x/y=1", "both need x", ""),
        ("a", Complete, "a:.quorate-x=1 a:../x=1", "reserved", ""),
        ("a :x=1", Complete, "a :y=2", "", "y=2"),
        ("a :x=1", Complete, "a b :y=2", "", "x=1 y=2"),
        ("gone :x=1 :y=1", Complete, "b :y=2", "", "x=1 y=2"),
        ("gone :x=1", Prune, "b :y=2", "", "y=2"),
    ] {
        let site = Site::with(first).await;
        fs::write(site.path("b"), "").unwrap();
        let found = site
            .update("p", mode, second)
            .await
            .err()
            .unwrap_or_default();
        assert!(
            found.contains(error) && found.is_empty() == error.is_empty(),
            "{second}: {found}"
        );
        assert_eq!(site.list(), expected, "{first}, then {second}");
    }
}

#[tokio::test]
async fn edited_and_foreign_files_stay_and_deleted_ones_return() {
    let site = Site::with("a:w=1 b:x=1 c:y=1 d:z=1").await;
    for name in ["out/w", "out/x", "out/same"] {
        fs::write(site.path(name), "mine").unwrap();
    }
    fs::remove_file(site.path("out/y")).unwrap();
    let stamp = || crate::hashes::stamp::Stamp::of(&site.path("out/z").metadata().unwrap());
    let before = stamp();
    let error = site
        .run("a:w=2 b c:y=1 d:z=1 e:same=mine")
        .await
        .unwrap_err();
    assert!(
        error.contains("1 file") && error.contains("w was edited"),
        "{error}"
    );
    site.run("e").await.unwrap();
    let error = site.update("q", Mode::Prune, "c:y=2").await.unwrap_err();
    assert!(error.contains("not written by this pipeline"), "{error}");
    assert_eq!(site.list(), "same=mine w=mine x=mine y=1 z=1");
    assert_eq!(stamp(), before);
}

#[tokio::test]
async fn a_file_that_0_1_2_has_recorded_is_replaced_in_place_and_removed_only_by_prune() {
    let site = Site::with("a:x=1 a:y=1").await;
    let path = site.path("out/.quorate-results-p.json");
    let maker = r#","maker":{"stage":"s","params":"false","run_ms":0,"options":"false"}"#;
    let record = fs::read_to_string(&path).unwrap();
    assert!(record.contains(maker), "{record}");
    fs::write(&path, record.replace(maker, "")).unwrap();
    for _ in 0..2 {
        site.run("a:x=2").await.unwrap();
        assert_eq!(site.list(), "x=2 y=1");
    }
    site.update("p", Mode::Prune, "a:x=2").await.unwrap();
    assert_eq!(site.list(), "x=2");
}

#[tokio::test]
async fn nothing_behind_a_link_is_changed() {
    let site = Site::with("a:d/x=1 b:d/y=1").await;
    fs::rename(site.path("out/d"), site.path("moved")).unwrap();
    std::os::unix::fs::symlink("../moved", site.path("out/d")).unwrap();
    let error = site.run("a:d/x=2 b c:d/z=2").await.unwrap_err();
    assert!(error.contains("d is a link"), "{error}");
    assert_eq!(site.list(), "d/ d/x=1 d/y=1");
}

#[tokio::test]
async fn an_interrupted_update_is_repaired_by_one_with_other_results() {
    let site = Site::with("a:d=1 a:old=1 a:x=1 a:z=1").await;
    site.run("a:d/new=2 a:x=2 a:z=!").await.unwrap_err();
    assert_eq!(site.list(), "d/ d/new=2 old=1 x=2 z=1");
    site.run("a:x=3 a:z=3").await.unwrap();
    assert_eq!(site.list(), "x=3 z=3");
}

#[tokio::test]
async fn a_second_update_waits_for_the_first() {
    let dir = tempfile::tempdir().unwrap();
    let events = Events::ignored();
    let first = disk::lock(dir.path(), &events).await.unwrap();
    assert!(futures::FutureExt::now_or_never(disk::lock(dir.path(), &events)).is_none());
    drop(first);
    disk::lock(dir.path(), &events).await.unwrap();
}

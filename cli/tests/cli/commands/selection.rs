//! Tests which files `submit` and `pipeline run` select, with bash as the reference.

use crate::support::{Dev, expect_exit, text};
use serde_json::Value;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts a server with a directory `in` and a pipeline `p`.
fn start() -> Dev {
    let dev = Dev::start();
    let files = "in/a.txt in/b.md in/Z.txt in/ü.txt in/07.txt in/[x].txt in/x].txt in/-.txt in/{a}.txt in/.hidden.txt \
                 in/._a.txt in/.git/c.txt in/sub/d.txt in/sub/.e.txt in/sub/deep/f.txt in/dir.txt/g.md other/h.txt other/below/i.txt";
    for name in files.split(' ') {
        std::fs::create_dir_all(dev.path(name).parent().unwrap()).unwrap();
        std::fs::write(dev.path(name), name).unwrap();
    }
    for (link, target) in [
        ("alias.txt", "b.md"),
        ("out", "../other"),
        ("loop", "."),
        ("latest", "sub"),
    ] {
        symlink(target, dev.path("in").join(link)).unwrap();
    }
    std::fs::write(dev.path("p.yaml"), "stages: [{name: a, queue: items}]").unwrap();
    dev.json(&["pipeline", "apply", dev.path("p.yaml").to_str().unwrap()]);
    dev
}

/// Returns a command that runs in `in`, with this directory as its blob store.
fn command(dev: &Dev, store: &str, args: &[&str]) -> Command {
    let mut command = dev.command(args);
    let store = format!("file://{}", dev.path(store).display());
    command
        .current_dir(dev.path("in"))
        .env("QUORATE_BLOBS", store);
    command
}

fn json(dev: &Dev, store: &str, args: &[&str]) -> Value {
    let output = expect_exit(0, command(dev, store, &[&["-o", "json"], args].concat()));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns the paths of the jobs for these arguments.
fn submit(dev: &Dev, arguments: &[&str]) -> Vec<PathBuf> {
    let submitted = json(dev, "", &[&["submit", "q", "--glob"], arguments].concat());
    let jobs = submitted["jobs"].as_array().unwrap().iter();
    jobs.map(|job| job["from"].as_str().unwrap().into())
        .collect()
}

fn expand_in_bash(dir: &Path, pattern: &str) -> Vec<String> {
    let mut bash = Command::new("bash");
    bash.args([
        "-O",
        "globstar",
        "-O",
        "nullglob",
        "-c",
        &format!(r"printf '%s\n' {pattern}"),
    ]);
    bash.current_dir(dir).env("LC_ALL", "C.UTF-8");
    text(&expect_exit(0, bash).stdout)
        .lines()
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_pattern_selects_the_files_of_bash_with_and_without_quotes() {
    let dev = start();
    let dir = dev.path("in").canonicalize().unwrap();
    let entry = |path: &PathBuf| {
        path.parent()
            .unwrap()
            .canonicalize()
            .unwrap()
            .join(path.file_name().unwrap())
    };
    let patterns = r"* *.txt .*.txt ?.txt */* ** **/*.txt ./**/*.txt **/.*.txt ../**/h.txt out/** **/**/f.* **/*/*.txt a** sub//*
        .git/* [a-z].* [!a].txt [^a].txt []x]*.txt [a-]* [[:upper:][:digit:]]* [[:alpha:]].txt \[x\]* [x* *.{md,txt} {a,sub/{d,.e}}.t*
        {01..10}.t* {a..c}.* {a}* latest/../*.md";
    let absolute = format!("{}/**/*.txt", dir.display());
    for pattern in patterns.split_whitespace().chain([&*absolute]) {
        let words = expand_in_bash(&dir, pattern);
        let words = Vec::from_iter(words.iter().map(|word| dir.join(word)));
        // Unlike bash, `**` also finds the files behind a link to another directory.
        let is_comparable =
            |path: &PathBuf| !pattern.contains("**") || entry(path).starts_with(&dir);
        let files_among = |paths: &[PathBuf]| -> Vec<PathBuf> {
            let files = paths
                .iter()
                .filter(|path| path.is_file() && is_comparable(path));
            let mut files: Vec<PathBuf> = files.map(entry).collect();
            files.sort();
            files
        };
        let mut expected = files_among(&words);
        expected.dedup();
        let unquoted: Vec<&str> = words.iter().map(|word| word.to_str().unwrap()).collect();
        for arguments in [&[pattern][..], &unquoted] {
            let found = submit(&dev, arguments);
            assert_eq!(files_among(&found), expected, "{arguments:?}");
            let mut directories = found.iter().filter(|path| path.is_dir());
            assert!(
                directories.all(|path| words.contains(path)),
                "{pattern}: {found:?}"
            );
        }
    }
}

#[test]
fn a_run_has_each_file_once_in_the_order_of_the_arguments() {
    let dev = start();
    let inputs = [
        "b.md",
        "sub",
        "1",
        "1",
        "sub/*",
        "./b.md",
        "latest/d.txt",
        "*a.txt",
    ];
    json(&dev, "", &[&["pipeline", "run", "p"], &inputs[..]].concat());
    let jobs = dev.get("/v1/queues/items/jobs");
    let payloads = jobs["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|job| &job["payload"]);
    let names = Vec::from_iter(payloads.map(|it| it["name"].as_str().unwrap_or("1")));
    assert_eq!(names, ["b.md", "1", "1", "d.txt", "deep", "a.txt"]);
}

#[test]
fn a_link_keeps_its_name_inside_and_outside_of_the_store() {
    let dev = start();
    for store in ["in", "blobs"] {
        let submitted = json(&dev, store, &["submit", "q", "--glob", "alias.*"]);
        let job = dev.json(&["jobs", "get", submitted["jobs"][0]["id"].as_str().unwrap()]);
        let uri = job["inputs"][0]["uri"].as_str().unwrap();
        assert!(uri.ends_with("/alias.txt"), "{uri}");
        assert_eq!(
            std::fs::read(dev.path(store).join(uri)).unwrap(),
            b"in/b.md"
        );
    }
    symlink("gone", dev.path("in/broken.txt")).unwrap();
    let error = expect_exit(2, command(&dev, "in", &["submit", "q", "--glob", "*.txt"]));
    assert!(
        text(&error.stderr).contains("broken.txt: cannot follow the link"),
        "{error:?}"
    );
}

#[test]
fn a_missing_file_in_braces_is_an_error() {
    let dev = start();
    let args = ["submit", "q", "--glob", "{b,missing}.md"];
    let said = text(&expect_exit(2, command(&dev, "", &args)).stderr);
    assert!(said.contains(r#""missing.md" matches no file"#), "{said}");
}

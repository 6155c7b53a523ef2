//! Checks rules for the files of the project that no compiler checks: links and file names in the docs, the boundaries of
//! crates, pure modules, and the contents of images. It has no dependency, so that it runs before anything else is compiled.
#![allow(clippy::unwrap_used, reason = "a test")]

mod boundaries;
mod docs;
mod exports;
mod images;
mod layers;
mod pure;

use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(ROOT).join(path))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the paths of all files below a directory, relative to the top directory, except build output and hidden
/// files.
fn files(below: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut directories = vec![PathBuf::from(below)];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(Path::new(ROOT).join(&directory)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().into_string().unwrap();
            let path = directory.join(&name);
            if name.starts_with('.') || name == "target" {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                directories.push(path);
            } else {
                found.push(path.to_str().unwrap().to_owned());
            }
        }
    }
    found.sort();
    found
}

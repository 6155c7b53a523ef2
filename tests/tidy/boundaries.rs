//! A crate compiles only its own files. A file of another crate would be compiled twice, and tests would check the copy.

use std::path::{Path, PathBuf};

/// Returns the nearest directory above a file that has a manifest.
fn crate_of(file: &Path) -> Option<&Path> {
    file.ancestors()
        .skip(1)
        .find(|directory| directory.join("Cargo.toml").exists())
}

/// Returns the value of a `path` attribute in this line, also within `cfg_attr`.
fn path_attribute(line: &str) -> Option<&str> {
    let attribute = line.trim_start().strip_prefix("#[")?;
    let (before, value) = attribute.split_once("path = \"")?;
    let is_conditional = before.starts_with("cfg_attr(")
        && before.matches('(').count() == before.matches(')').count() + 1;
    value
        .split('"')
        .next()
        .filter(|_| before.is_empty() || is_conditional)
}

/// Returns the paths through which a directory entry contributes Rust code: itself, and the values of its `path` attributes.
fn sources(entry: &Path) -> Vec<PathBuf> {
    let is_rust = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "rs");
    // `files` lists a symbolic link to a directory, and does not follow it.
    if let Ok(children) = entry.read_dir() {
        return children
            .map(|child| child.unwrap().path())
            .filter(is_rust)
            .collect();
    }
    let file = entry.to_owned();
    if !is_rust(&file) {
        return Vec::new();
    }
    let text = std::fs::read_to_string(&file).unwrap();
    let named = text.lines().filter_map(path_attribute);
    named
        .map(|path| entry.with_file_name(path))
        .chain([file])
        .collect()
}

#[test]
fn no_path_attribute_or_symbolic_link_reaches_into_another_crate() {
    let root = Path::new(super::ROOT).canonicalize().unwrap();
    let mut foreign = Vec::new();
    for name in super::files("") {
        let entry = root.join(&name);
        for source in sources(&entry) {
            match source.canonicalize() {
                Ok(real) if crate_of(&real) == crate_of(&entry) => {}
                Ok(real) => foreign.push(format!("{name}: {}", real.display())),
                Err(error) => foreign.push(format!("{name}: {}: {error}", source.display())),
            }
        }
    }
    assert!(
        foreign.is_empty(),
        "these files use code outside their crate; depend on its crate, or move it to a test crate:\n{}",
        foreign.join("\n")
    );
}

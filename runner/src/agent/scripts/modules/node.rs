//! The names that JavaScript passes to `require` and `import`.

use std::path::{Path, PathBuf};

/// What Node appends to a path to find its file.
const SUFFIXES: [&str; 6] = ["", ".js", ".json", ".ts", "/index.js", "/index.ts"];

/// Returns the file for a name that is a path. A relative one starts at `dir`.
pub(super) fn resolve(name: &str, dir: &Path) -> Option<PathBuf> {
    let mut paths = SUFFIXES.iter().map(|end| dir.join(format!("{name}{end}")));
    paths.find(|path| is_path(name) && path.is_file())
}

/// Returns the package in a name such as `@scope/package/file`, unless the name is a path.
pub(super) fn package_of(name: &str) -> Option<&str> {
    let slash = name
        .match_indices('/')
        .nth(usize::from(name.starts_with('@')));
    let package = &name[..slash.map_or(name.len(), |(index, _)| index)];
    Some(package).filter(|_| !is_path(name) && !name.is_empty())
}

fn is_path(name: &str) -> bool {
    name.starts_with(['.', '/'])
}

/// Returns the `package.json` for the modules in `dir`, if it says how Node reads them.
pub(super) fn manifest_with_type(dir: &Path) -> Option<PathBuf> {
    let mut paths = dir.ancestors().map(|dir| dir.join("package.json"));
    let path = paths.find(|path| path.is_file())?;
    let manifest: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?;
    (manifest["type"] == "module").then_some(path)
}

/// Returns the names that a module loads.
pub(super) fn imports(mut text: &str) -> Vec<&str> {
    let mut names = Vec::new();
    // The code since the last string, without comments.
    let mut code = String::new();
    while let Some(next) = text.chars().next() {
        if text.starts_with("//") {
            text = text.split_once('\n').unwrap_or_default().1;
        } else if text.starts_with("/*") {
            text = text.split_once("*/").unwrap_or_default().1;
        } else if "'\"`".contains(next) {
            let string;
            (string, text) = split_string(&text[1..], next);
            names.extend(expects_module(&code).then_some(string));
            code.clear();
        } else {
            code.push(next);
            text = &text[next.len_utf8()..];
        }
    }
    names
}

/// Whether the string after this code names a module.
fn expects_module(code: &str) -> bool {
    let call = code.trim_end().strip_suffix('(');
    let mut words = call
        .unwrap_or(code)
        .trim_end()
        .rsplit(|character: char| !character.is_alphanumeric() && !"._$".contains(character));
    let name = words.next().map(|word| word.trim_start_matches("..."));
    matches!(name, Some("from" | "import" | "require"))
}

/// Returns the content of a string and the text after it. A quote in a regular expression begins no string, so a line ends one too.
fn split_string(text: &str, quote: char) -> (&str, &str) {
    let mut characters = text.char_indices();
    while let Some((at, next)) = characters.next() {
        if next == '\\' {
            characters.next();
        } else if next == quote || (next == '\n' && quote != '`') {
            return (&text[..at], &text[at + 1..]);
        }
    }
    (text, "")
}

//! The relative paths that JavaScript passes to `require` and `import`.

use std::path::{Path, PathBuf};

/// What Node appends to a path to find its file.
const SUFFIXES: [&str; 6] = ["", ".js", ".json", ".ts", "/index.js", "/index.ts"];

/// Returns the files that a module in `dir` loads.
pub(super) fn imports(mut text: &str, dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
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
            if expects_module(&code) && (string.starts_with("./") || string.starts_with("../")) {
                let mut paths = SUFFIXES
                    .iter()
                    .map(|end| dir.join(format!("{string}{end}")));
                files.extend(paths.find(|path| path.is_file()));
            }
            code.clear();
        } else {
            code.push(next);
            text = &text[next.len_utf8()..];
        }
    }
    files
}

/// Whether the string after this code names a module.
fn expects_module(code: &str) -> bool {
    let call = code.trim_end().strip_suffix('(');
    let mut words = call
        .unwrap_or(code)
        .trim_end()
        .rsplit(|character: char| !character.is_alphanumeric() && !"._$".contains(character));
    matches!(words.next(), Some("from" | "import" | "require"))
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

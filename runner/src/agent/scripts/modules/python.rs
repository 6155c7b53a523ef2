//! The `import` statements of Python.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The modules that the interpreter has before it searches the directory of a script, so that a neighbor cannot replace them.
const BUILT_IN: [&str; 10] = [
    "abc",
    "builtins",
    "codecs",
    "encodings",
    "io",
    "os",
    "site",
    "stat",
    "sys",
    "time",
];

/// Returns the dotted names that a module imports.
pub(super) fn imported_names(text: &str) -> BTreeSet<String> {
    let code = code(text);
    let statements = code.split(['\n', ';', ':']).flat_map(names_in);
    statements.chain(names_in_calls(text)).collect()
}

/// Returns the absolute names that `import_module` and `__import__` receive as plain strings.
fn names_in_calls(text: &str) -> impl Iterator<Item = String> {
    let calls = ["import_module(", "__import__("].into_iter();
    let arguments = calls.flat_map(move |call| text.split(call).skip(1));
    arguments.filter_map(|argument| {
        let string = argument.trim_start().strip_prefix(['\'', '"'])?;
        let (name, _) = string.split_once(['\'', '"'])?;
        let is_word = |part: &str| {
            !part.is_empty()
                && part
                    .chars()
                    .all(|next| next.is_alphanumeric() || next == '_')
        };
        name.split('.').all(is_word).then(|| name.to_owned())
    })
}

/// Returns the directories that a module in `dir` may add to `sys.path`: its own, the one above, and the strings on such a line.
pub(super) fn added_roots(text: &str, dir: &Path) -> Vec<PathBuf> {
    let mut roots = Vec::new();
    for line in text.lines().filter(|line| line.contains("sys.path")) {
        let strings: PathBuf = line.split(['\'', '"']).skip(1).step_by(2).collect();
        roots.extend(dir.ancestors().take(2).map(|dir| dir.join(&strings)));
    }
    roots.retain(|root| root.is_dir());
    roots
}

/// Returns the files that a module in `dir` runs when it imports a name, if Python searches the directory `root`.
pub(super) fn resolve(name: &str, dir: &Path, root: &Path) -> Vec<PathBuf> {
    let absolute = name.trim_start_matches('.');
    let parts: Vec<&str> = absolute.split('.').collect();
    let start = match name.len() - absolute.len() {
        0 => Some(root).filter(|_| !BUILT_IN.contains(&parts[0])),
        dots => dir.ancestors().nth(dots - 1),
    };
    start.map_or_else(Vec::new, |start| files_of(start, &parts))
}

/// Returns the dotted names in a statement. `from a import b` has `a.b`, because `b` can be a module.
fn names_in(statement: &str) -> Vec<String> {
    let statement = statement.trim_start();
    let (package, list) = if let Some(list) = statement.strip_prefix("import ") {
        (String::new(), list)
    } else if let Some(rest) = statement.strip_prefix("from ")
        && let Some((package, list)) = rest.split_once(" import ")
    {
        let package = package.trim();
        let dot = if package.ends_with('.') { "" } else { "." };
        (format!("{package}{dot}"), list)
    } else {
        return Vec::new();
    };
    let names = list
        .split(',')
        .filter_map(|name| name.split_whitespace().next());
    names.map(|name| format!("{package}{name}")).collect()
}

/// Returns the files that the import of a dotted name runs: those of its packages, and that of its module.
fn files_of(start: &Path, parts: &[&str]) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut path = start.to_owned();
    for part in parts {
        path.push(part);
        let package = path.join("__init__.py");
        let module = path.with_extension("py");
        if package.is_file() {
            files.push(package);
        } else if module.is_file() {
            files.push(module);
            break;
        } else if !path.is_dir() {
            break;
        }
    }
    files
}

/// Returns a text without comments, strings and brackets, and with each statement on one line.
fn code(mut text: &str) -> String {
    let mut code = String::new();
    let mut depth: usize = 0;
    while let Some(next) = text.chars().next() {
        let quotes = ["\"\"\"", "'''", "\"", "'"];
        if let Some(quote) = quotes.iter().find(|quote| text.starts_with(**quote)) {
            text = after_string(&text[quote.len()..], quote);
            continue;
        }
        text = &text[next.len_utf8()..];
        match next {
            '#' => text = &text[text.find('\n').unwrap_or(text.len())..],
            '\\' => text = text.trim_start_matches(['\r', '\n']),
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_space = "#\\()[]{}\t\u{feff}".contains(next) || (next == '\n' && depth > 0);
        code.push(if is_space { ' ' } else { next });
    }
    code
}

/// Returns the text after the `quote` that ends a string. Only a string with three quotes has several lines.
fn after_string<'a>(text: &'a str, quote: &str) -> &'a str {
    let mut characters = text.char_indices();
    while let Some((at, next)) = characters.next() {
        if next == '\\' {
            characters.next();
        } else if let Some(rest) = text[at..].strip_prefix(quote) {
            return rest;
        } else if next == '\n' && quote.len() == 1 {
            return &text[at..];
        }
    }
    ""
}

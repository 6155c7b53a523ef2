//! The absolute paths in the strings of Python and JavaScript.

use crate::agent::scripts::named::NamedPaths;
use crate::agent::scripts::shell::is_in_name;

const QUOTES: [char; 3] = ['\'', '"', '`'];
/// The functions that change the path in their first argument, and the methods of `pathlib` that change their own.
const WRITERS: [&str; 22] = [
    "FileHandler",
    "appendFile",
    "appendFileSync",
    "basicConfig",
    "createWriteStream",
    "makedirs",
    "mkdir",
    "mkdirSync",
    "remove",
    "rmSync",
    "rmdir",
    "rmtree",
    "savefig",
    "to_csv",
    "to_parquet",
    "touch",
    "unlink",
    "unlinkSync",
    "writeFile",
    "writeFileSync",
    "write_bytes",
    "write_text",
];

/// Adds the paths of a module. One that the module writes in any place, directly or through a constant, does not count as read.
pub(super) fn add_paths(text: &str, named: &mut NamedPaths) {
    for line in text.lines().map(str::trim_start) {
        if line.starts_with(['#', '/', '*']) || line.contains("sys.path") {
            continue;
        }
        for (start, quote) in line.match_indices(QUOTES) {
            let rest = &line[start + 1..];
            let Some((path, after)) = rest.split_once(quote).filter(|_| rest.starts_with('/'))
            else {
                continue;
            };
            let before = line[..start].trim_end_matches(['f', 'r']);
            let is_written = is_written(before, after)
                || constant(before).is_some_and(|name| writes(text, name));
            named.add_literal(&path.replace("${", "{"), is_written);
        }
    }
}

/// Returns the name to which a line assigns the string after this text.
fn constant(before: &str) -> Option<&str> {
    let (target, value) = before.split_once('=')?;
    let is_whole = ["", "Path(", "pathlib.Path("].contains(&value.trim());
    let name = target.split_whitespace().next_back()?;
    (is_whole && name.chars().all(is_in_name)).then_some(name)
}

/// Whether a module writes to the path in a variable.
fn writes(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + name.len()..];
        !before.ends_with(is_in_name) && !after.starts_with(is_in_name) && is_written(before, after)
    })
}

/// Whether the expression between two texts is a path that is written.
fn is_written(before: &str, after: &str) -> bool {
    let call = before.trim_end_matches("filename=").strip_suffix('(');
    let function = call.and_then(|call| call.rsplit(|next| !is_in_name(next)).next());
    let on_path = if function == Some("Path") {
        after.trim_start_matches(')')
    } else {
        after
    };
    let method = on_path
        .strip_prefix('.')
        .and_then(|call| call.split_once('('));
    match (function, method) {
        (_, Some(("open", arguments))) => is_mode_for_writing(arguments),
        (_, Some((method, _))) => WRITERS.contains(&method),
        (Some("open" | "openSync"), None) => {
            after.strip_prefix(',').is_some_and(is_mode_for_writing)
        }
        (function, None) => function.is_some_and(|function| WRITERS.contains(&function)),
    }
}

fn is_mode_for_writing(arguments: &str) -> bool {
    let mode = arguments
        .trim_start()
        .trim_start_matches("mode=")
        .strip_prefix(QUOTES);
    mode.is_some_and(|mode| mode.starts_with(['a', 'w', 'x']))
}

//! Finds the absolute paths that a command names, and tells those that it reads from those that it writes.
//!
//! A path counts as read unless the text shows the opposite. That mistake only repeats jobs, while the other would keep an old result.

use super::shell::{ShellScript, is_in_name};
use super::words::words;
use quorate_work_queue::machine::Stage;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Stands for the parts of a path that differ between jobs, or are unknown.
const ANY: char = '*';
/// Maximum size of the value of a variable. Each assignment could double it.
const VALUE_BYTES_MAX: usize = 1 << 16;
/// The commands that run their arguments.
const WRAPPERS: [&str; 7] = ["command", "env", "exec", "nice", "nohup", "sudo", "time"];
/// The commands that change each path among their arguments.
const WRITERS: [&str; 9] = [
    "mkdir", "mkfifo", "mktemp", "mv", "rm", "rmdir", "tee", "touch", "truncate",
];
/// The commands that write to their last argument.
const COPIERS: [&str; 5] = ["cp", "install", "ln", "rsync", "scp"];
/// The commands that read no content. Jobs wait for a file with them.
const TESTS: [&str; 3] = ["[", "[[", "test"];
/// The variables that say where programs and modules are.
const SEARCH_PATHS: [&str; 6] = [
    "HOME",
    "LD_LIBRARY_PATH",
    "NODE_PATH",
    "PATH",
    "PYTHONPATH",
    "VIRTUAL_ENV",
];
/// An option, parameter or variable with one of these names holds a path that is written. One of [`OUTPUT_ENDINGS`] can follow.
const OUTPUT_NAMES: [&str; 7] = [
    "cache",
    "dest",
    "destination",
    "out",
    "output",
    "temp",
    "tmp",
];
const OUTPUT_ENDINGS: [&str; 6] = ["", "dir", "directory", "file", "folder", "path"];

/// An absolute path, or all paths with a beginning and an end. It includes everything below them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub(super) start: String,
    pub(super) end: Option<String>,
}

impl Pattern {
    fn new(text: &str) -> Self {
        let path = super::normalized(text);
        let text = path.to_string_lossy();
        let first = text.find([ANY, '?', '[', '{']).filter(|_| !path.exists());
        let end = text.rsplit([ANY, '?', '[', ']', '{', '}']).next();
        Self {
            start: text[..first.unwrap_or(text.len())].to_owned(),
            end: first.and(end).map(str::to_owned),
        }
    }

    /// Returns the path that contains all others.
    pub(super) fn root(&self) -> &Path {
        let slash = self.start.rfind('/').filter(|_| self.end.is_some());
        Path::new(slash.map_or(&self.start[..], |slash| &self.start[..=slash]))
    }

    pub(super) fn matches(&self, path: &Path) -> bool {
        let Some(end) = &self.end else {
            return path.starts_with(&self.start);
        };
        path.ancestors().any(|path| {
            let text = path.to_string_lossy();
            let rest = text.strip_prefix(&self.start);
            rest.is_some_and(|rest| rest.ends_with(end))
        })
    }

    /// Whether a file can belong to both.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let (Some(end), Some(other_end)) = (&self.end, &other.end) else {
            return self.matches(Path::new(&other.start)) || other.matches(Path::new(&self.start));
        };
        (self.start.starts_with(&other.start) || other.start.starts_with(&self.start))
            && (end.ends_with(other_end) || other_end.ends_with(end))
    }
}

/// What the scripts of a command say about paths.
#[derive(Clone, Debug, Default)]
pub(super) struct NamedPaths {
    variables: BTreeMap<String, String>,
    /// The directories to which the command changes.
    pub(super) dirs: BTreeSet<PathBuf>,
    pub(super) read: BTreeSet<Pattern>,
    pub(super) written: BTreeSet<Pattern>,
}

impl NamedPaths {
    /// `env` is [`Config::env`](crate::agent::Config::env).
    pub(super) fn new(env: &[(OsString, OsString)]) -> Self {
        let inherited = ["HOME", "PATH", "TMPDIR"].into_iter();
        let inherited = inherited.filter_map(|name| Some((name.into(), std::env::var_os(name)?)));
        let variables = inherited
            .chain(env.iter().cloned())
            .filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            });
        Self {
            variables: variables.collect(),
            ..Self::default()
        }
    }

    /// Adds the parameters of a stage, which any of its scripts can read.
    pub(super) fn with_params(mut self, params: &BTreeMap<String, String>) -> Self {
        for (name, value) in params {
            if value.starts_with('/') && !is_output_name(name) {
                self.add_path(Path::new(value));
            }
            self.variables
                .insert(Stage::param_variable(name), value.clone());
        }
        self
    }

    /// Adds a file or directory that the command reads.
    pub(super) fn add_path(&mut self, path: &Path) {
        self.read.insert(Pattern::new(&path.to_string_lossy()));
    }

    /// Adds a string of a program. Most that begin with a slash are no paths, so one that is read must exist.
    pub(super) fn add_literal(&mut self, text: &str, is_written: bool) {
        let pattern = Pattern::new(text);
        if is_written {
            self.written.insert(pattern);
        } else if pattern.root().exists() {
            self.read.insert(pattern);
        }
    }

    /// Adds the paths of a script. `project` is the directory of the pipeline.
    pub(super) fn add_script(&mut self, script: &ShellScript, project: &Path) {
        self.add_assignments(script);
        for command in &script.commands {
            self.add_command(without_wrappers(command), project);
        }
        for word in script.read.iter().chain(&script.here_documents) {
            self.add_read(word);
        }
        for word in &script.written {
            self.add_written(word);
        }
    }

    fn add_assignments(&mut self, script: &ShellScript) {
        for (name, value) in &script.assignments {
            let mut expanded = self.expand(value);
            if !SEARCH_PATHS.contains(&name.as_str()) {
                let mut others = script.assignments.iter();
                let varies = others.any(|other| other.0 == *name && other.1 != *value);
                // The uses of a variable show which paths below its value are read. Without any, a program reads the variable.
                if (varies || !is_used(name, script)) && !is_output_name(name) {
                    self.add_read(value);
                }
                if varies {
                    expanded = ANY.to_string();
                }
            }
            self.variables.insert(name.clone(), expanded);
        }
    }

    fn add_command(&mut self, command: &[String], project: &Path) {
        let Some((program, arguments)) = command.split_first() else {
            return;
        };
        let name = program_name(program);
        if TESTS.contains(&name) {
            return;
        }
        if name == "cd" {
            return arguments.iter().for_each(|dir| self.add_dir(dir, project));
        }
        // The option `-t` of rsync takes no directory.
        let is_copier =
            COPIERS.contains(&name) && (name != "rsync" || !arguments.contains(&"-t".to_owned()));
        let target = target_of(arguments).filter(|_| is_copier);
        let lock = arguments
            .iter()
            .position(|word| name == "flock" && word.contains(['/', '$']));
        let mut previous = "";
        for (index, word) in arguments.iter().enumerate() {
            let (option, value) = word.split_once('=').unwrap_or((previous, word));
            let is_output = option.starts_with("--") && is_output_name(option);
            if WRITERS.contains(&name) || target == Some(index) {
                self.add_written(word);
            } else if is_output || option == "of" {
                self.add_written(value);
            } else if lock != Some(index) && (name != "for" || index > 1) {
                self.add_read(word);
            }
            previous = if word.contains('=') { "" } else { word };
        }
    }

    /// The directory of the pipeline has inputs, results and logs, so only the names after the `cd` count in it.
    fn add_dir(&mut self, word: &str, project: &Path) {
        for dir in self.patterns(word) {
            let real = Path::new(&dir.start).canonicalize();
            if dir.end.is_none() {
                self.dirs.insert(PathBuf::from(&dir.start));
            }
            if !real.is_ok_and(|real| project.starts_with(real)) {
                self.read.insert(dir);
            }
        }
    }

    /// A word can contain paths, as `movie=/a/logo.png:x` does.
    fn add_read(&mut self, word: &str) {
        for part in words(&[word.replace("$()", "${_}")]) {
            self.read.extend(self.patterns(&part));
        }
    }

    fn add_written(&mut self, word: &str) {
        self.written.extend(self.patterns(word));
    }

    /// Returns what a word can stand for. A relative path counts only after a `cd`, because a job starts in its own directory.
    fn patterns(&self, word: &str) -> Vec<Pattern> {
        let text = self.expand(word);
        if text.starts_with('/') {
            return vec![Pattern::new(&text)];
        }
        if text.is_empty() || (word.starts_with('$') && text.starts_with(ANY)) {
            return Vec::new();
        }
        let paths = self.dirs.iter().map(|dir| dir.join(&text));
        paths
            .map(|path| Pattern::new(&path.to_string_lossy()))
            .collect()
    }

    /// Returns the single files for which a word can stand.
    pub(super) fn paths(&self, word: &str) -> Vec<PathBuf> {
        let patterns = self.patterns(word).into_iter();
        let single = patterns.filter(|pattern| pattern.end.is_none());
        single.map(|pattern| pattern.start.into()).collect()
    }

    /// Whether the command writes exactly this path, or into it.
    pub(super) fn writes(&self, path: &Path) -> bool {
        let mut written = self.written.iter();
        written.any(|pattern| pattern.end.is_none() && path == Path::new(&pattern.start))
    }

    /// Returns the directories in a variable such as `PATH`.
    pub(super) fn search_path(&self, name: &str) -> Vec<PathBuf> {
        let entries = self.variables.get(name).into_iter();
        let entries = entries.flat_map(|value| value.split(':'));
        let known = entries.filter(|entry| !entry.is_empty() && !entry.contains(ANY));
        known.map(PathBuf::from).collect()
    }

    /// Replaces `~` and each variable by its value, or by [`ANY`].
    pub(super) fn expand(&self, word: &str) -> String {
        let mut text = String::new();
        let mut rest = word;
        if word == "~" || word.starts_with("~/") {
            text += self.variables.get("HOME").map_or("~", String::as_str);
            rest = &word[1..];
        }
        while let Some((before, after)) = rest.split_once('$') {
            let value;
            (value, rest) = self.substitute(after);
            text += before;
            match value.filter(|value| text.len() + value.len() <= VALUE_BYTES_MAX) {
                Some(value) => text += value,
                None => text.push(ANY),
            }
        }
        text + rest
    }

    /// Returns the value of the variable after a `$`, if it is known, and the text that follows.
    fn substitute<'a>(&'a self, text: &'a str) -> (Option<&'a str>, &'a str) {
        let split_name = |text: &'a str| {
            text.split_at(text.find(|next| !is_in_name(next)).unwrap_or(text.len()))
        };
        let value_of = |name: &str| self.variables.get(name).map(String::as_str);
        let Some(braced) = text.strip_prefix('{') else {
            let (name, rest) = split_name(text.strip_prefix("()").unwrap_or(text));
            return (value_of(name), rest);
        };
        let (inner, rest) = braced.split_once('}').unwrap_or((braced, ""));
        let (name, modifier) = split_name(inner);
        let value = match modifier.strip_prefix(":-") {
            Some(default) => value_of(name).or(Some(default).filter(|text| text.starts_with('/'))),
            None => value_of(name).filter(|_| modifier.is_empty() || modifier.starts_with(":?")),
        };
        (value, rest)
    }
}

/// Returns the last part of the path of a program.
pub(super) fn program_name(word: &str) -> &str {
    word.rsplit('/').next().unwrap_or(word)
}

/// Returns a command from the name of the program that does its work.
pub(super) fn without_wrappers(command: &[String]) -> &[String] {
    let is_program = |word: &String| !WRAPPERS.contains(&program_name(word));
    &command[command.iter().position(is_program).unwrap_or(0)..]
}

/// Returns the position of the argument to which one of the [`COPIERS`] writes.
fn target_of(arguments: &[String]) -> Option<usize> {
    let is_operand = |word: &String| !word.starts_with('-');
    let first = arguments.iter().position(is_operand);
    let last = arguments.iter().rposition(is_operand);
    let names_directory = |word: &String| word == "-t" || word == "--target-directory";
    let directory = arguments
        .iter()
        .position(names_directory)
        .map(|index| index + 1);
    directory.or(last).filter(|_| first != last)
}

fn is_output_name(name: &str) -> bool {
    let letters = name.replace(['-', '_'], "").to_ascii_lowercase();
    let mut endings = OUTPUT_NAMES
        .iter()
        .filter_map(|name| letters.strip_prefix(name));
    endings.any(|ending| OUTPUT_ENDINGS.contains(&ending))
}

/// Whether a script uses the value of a variable.
fn is_used(name: &str, script: &ShellScript) -> bool {
    script.without_comments.split('$').skip(1).any(|text| {
        let rest = text.trim_start_matches('{').strip_prefix(name);
        rest.is_some_and(|rest| !rest.starts_with(is_in_name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(patterns: &BTreeSet<Pattern>) -> String {
        let texts = patterns.iter().map(|pattern| match &pattern.end {
            Some(end) => format!("{}*{end}", pattern.start),
            None => pattern.start.clone(),
        });
        texts.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_path_is_read_unless_the_text_shows_that_it_is_written() {
        for (text, read, written) in [
            ("cat /d/a <$D/b 2>>/d/log >&2", "/d/a /d/b", "/d/log"),
            (
                "x movie=/d/logo:y --in=\"${D}\"/c",
                "/d/c /d/logo /d/logo:y",
                "",
            ),
            (
                "cp -r /d/a \"$WORK_INPUT\" /d/site/ 2>&1",
                "/d/a",
                "/d/site",
            ),
            ("ln -s /d/a", "/d/a", ""),
            ("exec cp -t /d/site /d/a", "/d/a", "/d/site"),
            ("cat /d/$S.srt | tee /d/$(x).txt", "/d/*.srt", "/d/*.txt"),
            ("flock -w 5 /d/lock sh -c 'cat /d/a > /d/b'", "/d/a", "/d/b"),
            ("x --output-dir /d/o --dest=/d/p /d/a", "/d/a", "/d/o /d/p"),
            ("x --output-template /d/t", "/d/t", ""),
            ("f=/d/f; echo >>$f; MODEL=/d/m OUT=/d/o x", "/d/m", "/d/f"),
            ("f=/d/a; cat $f; f=/d/b; cat $f", "/d/a /d/b", ""),
            (
                "export PATH=/d/bin:$PATH; until [ -e /d/go ]; do :; done",
                "",
                "",
            ),
            ("cd /d; cat a > b", "/d /d/a", "/d/b"),
            ("cat \"$WORK_INPUT_DIR\"/a $(pwd)/b ${X:-/d/c}", "/d/c", ""),
            ("python3 <<E\nopen('/d/a')\nE", "/d/a", ""),
        ] {
            let mut named = NamedPaths::new(&[("D".into(), "/d".into())]);
            named.add_script(&ShellScript::parse(text), Path::new("/project"));
            assert_eq!(shown(&named.read), read, "{text}");
            assert_eq!(shown(&named.written), written, "{text}");
        }
    }
}

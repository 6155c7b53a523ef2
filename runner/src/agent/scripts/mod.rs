//! The scripts and programs that a command names. Their contents are a part of its key in the cache. Those with a relative path are
//! also placed in the directory of each attempt, because the command runs there. [`Dependencies`] has what they load and read.

mod copy;
mod data;
mod dependencies;
mod hashes;
mod modules;
mod named;
mod packages;
mod programs;
mod project;
mod shell;
mod tracker;
mod words;

pub(crate) use dependencies::{Dependencies, DependencyKind, Subject};
pub(super) use hashes::{ScriptHashes, Snapshot};
pub(super) use project::ProjectScripts;
pub(crate) use project::project_scripts;
pub(super) use tracker::{Freshness, Tracker};

use super::workdir::RESERVED;
use modules::Search;
use named::NamedPaths;
use programs::Programs;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::Stage;
use shell::ShellScript;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use words::words;

/// A file that is not executable is a script if it has one of these extensions. Other files in a command are data or logs.
const EXTENSIONS: &[&str] = &[
    "awk", "bash", "cjs", "jl", "jq", "js", "lua", "mjs", "php", "pl", "py", "r", "rb", "sed",
    "sh", "sql", "ts",
];
/// The programs that `PATH` finds here do not count, so that an update of the system keeps the cache.
const SYSTEM_DIRS: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];
/// Maximum size of a script that is copied for each attempt of a pipeline without an edition.
const COPIED_BYTES_MAX: u64 = 16 << 20;

/// How a command refers to a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    /// By an absolute path, or by the path of its program, which the agent makes absolute.
    Direct,
    /// By a path that starts at its working directory.
    Relative,
    /// Like `Relative`, but in an image. The command has only a copy, which is executable, like a script in a value of the chart.
    Copied,
    /// Through `PATH` or another variable, so that each host can find another file.
    Environment,
}

/// A word of a command, and the file for which it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) word: String,
    pub(super) path: PathBuf,
    pub(super) lookup: Lookup,
}

impl Script {
    fn new(word: &str, path: PathBuf, lookup: Lookup) -> Self {
        let word = word.to_owned();
        Self { word, path, lookup }
    }

    fn exists(&self) -> bool {
        match has_extension(&self.word) {
            true => self.path.is_file(),
            false => is_executable(&self.path),
        }
    }

    fn is_relative(&self) -> bool {
        matches!(self.lookup, Lookup::Relative | Lookup::Copied)
    }

    fn leaves_directory(&self) -> bool {
        self.is_relative() && self.word.split('/').any(|part| part == "..")
    }
}

/// The places at which a command can have scripts.
#[derive(Clone, Debug, Default)]
pub(super) struct Scripts {
    candidates: Vec<Script>,
    programs: Programs,
    command: Vec<String>,
    env: Vec<(OsString, OsString)>,
    dir: PathBuf,
    has_image: bool,
    /// Whether the worker itself runs in that image.
    is_inside: bool,
}

impl Scripts {
    /// Relative paths start at `dir`. `env` is [`Config::env`](super::Config::env).
    pub(super) fn new(command: &[String], dir: &Path, env: &[(OsString, OsString)]) -> Self {
        let Some((program, arguments)) = command.split_first() else {
            return Self::default();
        };
        // The agent looks up the program once, and in its own PATH.
        let mut candidates = if program.contains('/') {
            vec![Script::new(program, dir.join(program), Lookup::Direct)]
        } else {
            let search_path = std::env::var_os("PATH").unwrap_or_default();
            Programs::new(vec![program.clone()], &search_path).find()
        };
        let mut names = Vec::new();
        for word in words(arguments) {
            if let Some(path) = expand(&word, env) {
                candidates.push(Script::new(&word, path, Lookup::Environment));
            } else if word.starts_with(['$', '-']) {
                continue;
            } else if word.starts_with('/') {
                candidates.push(Script::new(&word, PathBuf::from(&word), Lookup::Direct));
            } else if (word.contains('/') || has_extension(&word)) && !is_reserved(&word) {
                candidates.push(Script::new(&word, dir.join(&word), Lookup::Relative));
            }
            if !word.contains(['/', ' ']) {
                names.push(word);
            }
        }
        // The target of `cp "$WORK_INPUT" /site/app.js` is no script.
        let mut named = NamedPaths::new(env);
        named.add_script(&ShellScript::of_command(command), dir);
        candidates.retain(|script| script.is_relative() || !named.writes(&script.path));
        let search_path = variable("PATH", env).unwrap_or_default();
        Self {
            candidates,
            programs: Programs::new(names, &search_path),
            command: command.to_vec(),
            env: env.to_vec(),
            dir: dir.to_owned(),
            has_image: false,
            is_inside: false,
        }
    }

    /// Returns the scripts of the same command in an image. Only a worker inside it sees the files with absolute paths, which may be
    /// on a volume.
    pub(super) fn in_image(mut self, is_inside: bool) -> Self {
        self.candidates.retain_mut(|it| {
            let is_relative = it.lookup != Lookup::Environment && !it.word.starts_with('/');
            it.lookup = if is_relative {
                Lookup::Copied
            } else {
                Lookup::Environment
            };
            is_relative || is_inside
        });
        if !is_inside {
            self.programs = Programs::default();
        }
        self.has_image = true;
        self.is_inside = is_inside;
        self
    }

    /// Whether an absolute path means the same to the command as to this process.
    fn sees_host(&self) -> bool {
        !self.has_image || self.is_inside
    }

    /// Adds the declared files that look like scripts, if there are any. A script imports the worker's own copy of such a module, which
    /// can differ from the stored one.
    pub(super) fn with_modules(&self, stage: &Stage) -> Option<Self> {
        let paths = stage
            .stored_files
            .keys()
            .filter(|it| has_extension(it) && !is_reserved(it));
        let lookup = if self.has_image {
            Lookup::Copied
        } else {
            Lookup::Relative
        };
        let modules = paths.map(|it| Script::new(it, self.dir.join(it), lookup));
        let mut all = self.clone();
        all.candidates
            .extend(modules.filter(|it| !it.word.starts_with('/') && !it.leaves_directory()));
        (all.candidates.len() > self.candidates.len()).then_some(all)
    }

    /// Returns the scripts of a stage whose declared files are known.
    pub(super) fn of_stage(stage: &Stage, dir: &Path, env: &[(OsString, OsString)]) -> Self {
        let mut named = Self::new(&stage.command, dir, env);
        if stage.image.is_some() {
            named = named.in_image(false);
        }
        named.with_modules(stage).unwrap_or(named)
    }

    /// Returns the scripts that exist now.
    fn find(&self) -> Vec<Script> {
        let named = self.candidates.iter().filter(|it| it.exists()).cloned();
        named.chain(self.programs.find()).collect()
    }

    /// Whether this host has none of the scripts that the command names by their paths, apart from programs of the system.
    pub(super) fn may_be_elsewhere(&self) -> bool {
        !self.candidates.iter().any(|it| {
            let is_system = SYSTEM_DIRS.iter().any(|dir| it.path.starts_with(dir));
            it.lookup != Lookup::Environment && !is_system && it.exists()
        })
    }

    /// Describes the first script that the command names by a path with `..`, which cannot be placed.
    pub(super) fn problem(&self) -> Option<String> {
        let script = self
            .candidates
            .iter()
            .find(|it| it.leaves_directory() && it.exists())?;
        let other = if self.has_image {
            "put it into the image"
        } else {
            "use an absolute path"
        };
        Some(format!(
            "the command cannot find {}, because each job runs in its own directory; {other}, or make a link to \
             the script next to the pipeline file",
            script.word
        ))
    }

    /// Returns the scripts and the modules that the directory of an attempt needs. A stored pipeline without an edition has no modules.
    pub(super) async fn to_place(&self, is_edition_2: bool) -> Vec<Script> {
        let mut scripts = self.named_to_place(is_edition_2).await;
        if is_edition_2 {
            let command = self.clone();
            let modules = blocking(move || {
                let search = Search::run(&command, &command.find(), &BTreeMap::new());
                Ok(dependencies::modules_to_place(&search, command.has_image))
            });
            scripts.extend(modules.await.unwrap_or_default());
        }
        scripts
    }

    /// Like [`Self::to_place`], without the modules. A stored pipeline without an edition has only the scripts with a slash. Its shell
    /// text gets no directory, because it may create one with that name.
    pub(super) async fn named_to_place(&self, is_edition_2: bool) -> Vec<Script> {
        let relative = self.candidates.iter().filter(|it| {
            let is_plain =
                self.command.contains(&it.word) || normalized(&it.word).iter().count() == 1;
            it.is_relative()
                && !it.leaves_directory()
                && (is_edition_2 || (is_plain && it.word.contains('/')))
        });
        let mut scripts = Vec::from_iter(relative.cloned());
        if scripts.is_empty() {
            return scripts;
        }
        let found = blocking(move || {
            let is_small =
                |path: &Path| path.metadata().is_ok_and(|it| it.len() <= COPIED_BYTES_MAX);
            scripts.retain(|it| it.exists() && (is_edition_2 || is_small(&it.path)));
            Ok(scripts)
        });
        found.await.unwrap_or_default()
    }
}

fn has_extension(word: impl AsRef<Path>) -> bool {
    let extension = word.as_ref().extension().unwrap_or_default();
    EXTENSIONS
        .iter()
        .any(|it| extension.eq_ignore_ascii_case(it))
}

fn is_executable(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0)
}

/// Returns a path without its `.` components.
pub(super) fn normalized(path: impl AsRef<Path>) -> PathBuf {
    path.as_ref()
        .components()
        .filter(|it| *it != Component::CurDir)
        .collect()
}

/// Whether a word names a file of the attempt, such as `output/a.sql`.
fn is_reserved(word: &str) -> bool {
    let path = normalized(word);
    RESERVED.iter().any(|name| path.starts_with(name))
}

/// Returns the value that a variable has for the command.
fn variable(name: &str, env: &[(OsString, OsString)]) -> Option<OsString> {
    match env.iter().rfind(|it| it.0 == name) {
        Some((_, value)) => Some(value.clone()),
        None if matches!(name, "PATH" | "HOME") => std::env::var_os(name),
        None => None,
    }
}

/// Returns the absolute path for a word whose first component is `~`, `$NAME` or `${NAME}`.
fn expand(word: &str, env: &[(OsString, OsString)]) -> Option<PathBuf> {
    let (first, rest) = word.split_at(word.find('/').unwrap_or(word.len()));
    let name = match first {
        "~" => "HOME",
        _ => first.strip_prefix('$')?.trim_matches(['{', '}']),
    };
    let mut path = variable(name, env)?;
    path.push(rest);
    Some(PathBuf::from(path)).filter(|path| path.is_absolute())
}

/// Returns the scripts of a stage as the cache counts them. `dir` is the directory of the pipeline file, and may be
/// empty. `env` is [`Config::env`](super::Config::env). The order does not depend on `dir`.
pub fn script_paths(stage: &Stage, dir: &Path, env: &[(OsString, OsString)]) -> Vec<PathBuf> {
    let (found, mut seen) = (Scripts::of_stage(stage, dir, env).find(), BTreeSet::new());
    let paths = found.into_iter().map(|script| normalized(script.path));
    paths.filter(|path| seen.insert(path.clone())).collect()
}

/// Returns the files next to the pipeline file that the command of a checked stage names by relative paths, and that its jobs lack.
/// They are neither scripts, nor modules, nor declared, nor targets of a redirection, nor the names of programs.
pub fn undeclared_files(stage: &Stage, dir: &Path, env: &[(OsString, OsString)]) -> Vec<PathBuf> {
    let command = Scripts::of_stage(stage, dir, env);
    let scripts = command.find();
    let search = Search::run(&command, &scripts, &stage.params);
    if !search.named.dirs.is_empty() {
        return Vec::new();
    }
    let declared = stage.files.iter().map(|path| dir.join(path));
    let loaded = scripts.into_iter().map(|script| script.path);
    let known = declared.chain(loaded).chain(search.files.into_keys());
    let mut known: Vec<PathBuf> = known.filter_map(|path| path.canonicalize().ok()).collect();
    let mut found = Vec::new();
    let mut arguments = stage.command.get(1..).unwrap_or_default().to_vec();
    let mut script = ShellScript::default();
    if let Some(index) = shell::script_index(&stage.command) {
        script = ShellScript::parse(&stage.command[index]);
        arguments[index - 1].clone_from(&script.without_comments);
    }
    for word in words(&arguments) {
        let path = normalized(dir.join(&word));
        // `PATH` finds such a program, and not the file with the same name that is next to the pipeline file.
        let is_program = !word.contains('/')
            && (script.runs(&word) || (path.extension().is_none() && is_executable(&path)));
        if !word.starts_with('/')
            && !is_program
            && !is_reserved(&word)
            && path.is_file()
            && let Ok(real) = path.canonicalize()
            && !known.iter().any(|known| real.starts_with(known))
        {
            known.push(real);
            found.push(path);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::Name;
    use quorate_work_queue::machine::StageKind;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn the_name_of_a_program_and_the_words_of_a_comment_are_no_undeclared_files() {
        let temp = tempfile::tempdir().unwrap();
        for (name, mode) in [("encode", 0o644), ("tool", 0o755), ("data.txt", 0o755)] {
            let path = temp.path().join(name);
            std::fs::write(&path, "").unwrap();
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
        }
        for (text, count) in [
            ("case $1 in *.mka) cp a b ;; *) encode a b ;; esac", 0),
            ("if A=1 encode; then nice tool; fi # see data.txt", 0),
            ("cat encode data.txt", 2),
        ] {
            let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
            stage.command = ["sh", "-eu", "-c", text].map(String::from).into();
            let found = undeclared_files(&stage, temp.path(), &[]);
            assert_eq!(found.len(), count, "{text}: {found:?}");
        }
    }

    #[test]
    fn a_file_in_shell_text_is_a_script_or_undeclared_or_neither() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        for name in [
            "a.py",
            "my b.sh",
            "bin/tool",
            "output/c.sql",
            "data.txt",
            "refs/logo",
        ] {
            std::fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.join(name), "").unwrap();
        }
        std::fs::set_permissions(dir.join("bin/tool"), std::fs::Permissions::from_mode(0o755))
            .unwrap();
        let env =
            ["PATH", "TOOLS"].map(|name| (OsString::from(name), dir.join("bin").into_os_string()));
        for (text, script, undeclared) in [
            ("python3 a.py <data.txt", Some("a.py"), Some("data.txt")),
            ("x=\"$(python3 ./a.py)\" >> 'data.txt'", Some("a.py"), None),
            ("echo ü -> a.py; python3 a.py", Some("a.py"), None),
            ("# don't\nsh './my b.sh'", Some("my b.sh"), None),
            ("x movie=data.txt:a", None, Some("data.txt")),
            ("x $TOOLS/../data.txt", None, None),
            ("sh my\\ b.sh", Some("my b.sh"), None),
            ("cat refs/logo /proc/version|tool", Some("bin/tool"), None),
            ("\"${TOOLS}/tool\"", Some("bin/tool"), None),
            ("echo >a.py; python3 ./a.py -o output/c.sql", None, None),
        ] {
            let mut stage = Stage::new(Name::new("a").unwrap(), StageKind::Map);
            stage.command = vec!["no-such-shell".into(), "-c".into(), text.into()];
            stage.files = vec!["refs".into()];
            let paths = |name: Option<&str>| Vec::from_iter(name.map(|name| dir.join(name)));
            assert_eq!(script_paths(&stage, dir, &env), paths(script), "{text}");
            assert_eq!(
                undeclared_files(&stage, dir, &env),
                paths(undeclared),
                "{text}"
            );
        }
        let upload = ["sh", "-c", "cp x $TOOLS/tool"].map(String::from);
        let scripts = Scripts::new(&upload, dir, &env).find();
        assert!(scripts.iter().all(|script| script.word == "sh"));
        let command = ["python3".to_owned(), "../a.py".to_owned()];
        assert!(
            Scripts::new(&command, &dir.join("bin"), &[])
                .problem()
                .is_some()
        );
        assert!(
            Scripts::new(&command[1..], &dir.join("bin"), &[])
                .problem()
                .is_none()
        );
    }
}

//! Follows a command to all that it loads: modules, the programs that its scripts start, and the directories of packages.
//!
//! The search reads the text of the scripts, so it misses a name that a script computes. In doubt, a file counts.

mod commands;
mod literals;
mod node;
mod python;
mod sourced;

use super::named::{NamedPaths, program_name};
use super::packages::{self, NODE_MODULES};
use super::shell::{self, ShellScript};
use super::{Lookup, Script, Scripts, normalized};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

/// Maximum number of files that are followed for one stage. Each is examined after each job.
pub(super) const FILES_MAX: usize = 5_000;
/// Maximum number of bytes that are read of each file, and of its first line.
const BYTES_MAX: u64 = 16 << 20;
const FIRST_LINE_BYTES_MAX: u64 = 512;
/// The directories of package managers, whose packages count with their versions.
const PACKAGE_DIRS: [&str; 3] = ["dist-packages", NODE_MODULES, "site-packages"];
/// The directories of the system, whose updates keep the cache.
const SYSTEM_ROOTS: [&str; 8] = [
    "/bin",
    "/lib",
    "/nix",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/usr/share",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    Node,
    Python,
    Shell,
}

impl Language {
    /// Returns the language that the extension of a file names, or else its `#!` line.
    fn of(path: &Path, interpreter: &[String]) -> Option<Self> {
        match path.extension().and_then(OsStr::to_str) {
            Some("cjs" | "js" | "mjs" | "ts") => return Some(Self::Node),
            Some("py") => return Some(Self::Python),
            Some("bash" | "sh") => return Some(Self::Shell),
            _ => {}
        }
        interpreter
            .iter()
            .find_map(|word| match program_name(word) {
                "node" | "nodejs" => Some(Self::Node),
                name if packages::is_python(name) => Some(Self::Python),
                name => shell::is_shell(name).then_some(Self::Shell),
            })
    }
}

/// How a job reaches a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// From its own directory, which therefore needs a copy.
    Copy,
    /// In the place of the file.
    InPlace,
    /// Through a variable or an installation, so that each host can find another file.
    Host,
}

/// A file that a job loads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Module {
    path: PathBuf,
    reach: Reach,
    /// The directory of the script that has loaded it, directly or not. It is `None` for a file that runs as a program.
    main: Option<(PathBuf, Language)>,
}

/// All that a command loads.
#[derive(Debug)]
pub(super) struct Search {
    /// The real path of the directory of the pipeline.
    pub(super) project: PathBuf,
    pub(super) named: NamedPaths,
    /// The scripts and the modules, by the paths with which they are loaded.
    pub(super) files: BTreeMap<PathBuf, Reach>,
    pub(super) package_dirs: BTreeSet<PathBuf>,
    /// The `node_modules` that the directory of a job needs.
    pub(super) linked_dirs: BTreeSet<PathBuf>,
    /// The real directory of each copied script that is a link, and the directory of its copy.
    links: Vec<(PathBuf, PathBuf)>,
    /// Where Python looks for modules, besides the directory of the main script.
    python_roots: BTreeSet<(PathBuf, Reach)>,
    /// The imports that were found so far. A module that is visited later can add a directory in which they are.
    python_imports: BTreeSet<(String, PathBuf)>,
    /// The names that the packages of each `site-packages` own, once an import has needed them.
    owned: BTreeMap<PathBuf, BTreeSet<String>>,
    /// The modules there that belong to no package.
    unowned: BTreeSet<PathBuf>,
    pending: VecDeque<Module>,
    seen: BTreeSet<Module>,
}

impl Search {
    /// Follows a command with these scripts. It stops after more than [`FILES_MAX`] files.
    pub(super) fn run(
        command: &Scripts,
        scripts: &[Script],
        params: &BTreeMap<String, String>,
    ) -> Self {
        let project = Path::new(".").join(&command.dir);
        let mut search = Self {
            project: project.canonicalize().unwrap_or(project),
            named: NamedPaths::new(&command.env).with_params(params),
            files: BTreeMap::new(),
            package_dirs: BTreeSet::new(),
            linked_dirs: BTreeSet::new(),
            links: Vec::new(),
            python_roots: BTreeSet::new(),
            python_imports: BTreeSet::new(),
            owned: BTreeMap::new(),
            unowned: BTreeSet::new(),
            pending: VecDeque::new(),
            seen: BTreeSet::new(),
        };
        for script in scripts {
            search.add_script(script);
        }
        let mut words = command.command.clone();
        // The agent starts a program with a relative path in its place.
        if let Some(program) = words
            .first_mut()
            .filter(|word| word.contains('/') && !command.has_image)
        {
            *program = search
                .project
                .join(&*program)
                .to_string_lossy()
                .into_owned();
        }
        search.follow_shell(&ShellScript::of_command(&words));
        while let Some(module) = search.pending.pop_front()
            && search.files.len() <= FILES_MAX
        {
            search.visit(&module);
        }
        search
    }

    /// Returns the path of a script of the command, as [`Self::files`] has it.
    pub(super) fn path_of(&self, script: &Script) -> PathBuf {
        let is_in_project = script.lookup != Lookup::Environment && !script.word.starts_with('/');
        if is_in_project {
            return cleaned(&self.project.join(&script.word));
        }
        cleaned(&script.path)
    }

    /// Returns the path of a file in the directory of a job, if it can have one.
    pub(super) fn place_of(&self, path: &Path) -> Option<PathBuf> {
        let mut links = self.links.iter();
        let next_to_link =
            links.find_map(|(real, dir)| Some(dir.join(path.strip_prefix(real).ok()?)));
        next_to_link.or_else(|| Some(path.strip_prefix(&self.project).ok()?.to_owned()))
    }

    fn add_script(&mut self, script: &Script) {
        let path = self.path_of(script);
        let reach = match script.lookup {
            Lookup::Relative | Lookup::Copied => Reach::Copy,
            Lookup::Direct => Reach::InPlace,
            Lookup::Environment => Reach::Host,
        };
        if reach == Reach::Copy
            && let Some(real) = path.canonicalize().ok().filter(|real| *real != path)
        {
            let dir = normalized(&script.word).with_file_name("");
            self.links.push((real.with_file_name(""), dir));
        }
        self.add(&path, reach, None);
    }

    fn add(&mut self, path: &Path, reach: Reach, main: Option<(PathBuf, Language)>) {
        let path = cleaned(path);
        let module = Module { path, reach, main };
        if !self.seen.insert(module.clone()) {
            return;
        }
        // A sourced file can set the variables that lead to other modules.
        if matches!(module.main, Some((_, Language::Shell))) {
            self.pending.push_front(module);
        } else {
            self.pending.push_back(module);
        }
    }

    fn visit(&mut self, module: &Module) {
        let real = module.path.canonicalize().unwrap_or_default();
        if !real.is_file() || self.named.writes(&module.path) {
            return;
        }
        let environment = packages::environment_of(&module.path);
        if let Some(prefix) = environment {
            self.add_prefix(prefix);
        }
        let own = real.strip_prefix(&self.project).unwrap_or(&real);
        let is_installed = own
            .iter()
            .any(|name| PACKAGE_DIRS.iter().any(|dir| name == *dir));
        if is_installed && !self.unowned.iter().any(|top| module.path.starts_with(top)) {
            let outermost = real
                .ancestors()
                .filter(|dir| dir.ends_with(NODE_MODULES))
                .last();
            self.package_dirs.extend(outermost.map(Path::to_owned));
            return;
        }
        let named = module
            .path
            .strip_prefix(&self.project)
            .unwrap_or(&module.path);
        if SYSTEM_ROOTS
            .iter()
            .any(|root| own.starts_with(root) || named.starts_with(root))
        {
            return;
        }
        let reach = self
            .files
            .entry(module.path.clone())
            .or_insert(module.reach);
        *reach = module.reach.min(*reach);

        let Some((main, language)) = module.main.clone().or_else(|| self.start(&real)) else {
            return;
        };
        // The shell scripts of an environment, such as `activate`, only describe that environment.
        if language == Language::Shell && environment.is_some() {
            return;
        }
        let text = read(&real, BYTES_MAX);
        let dir = real.with_file_name("");
        let is_own = module.reach != Reach::Host || real.starts_with(&self.project);
        if language != Language::Shell && is_own && !is_installed && environment.is_none() {
            literals::add_paths(&text, &mut self.named);
        }
        match language {
            Language::Node => self.follow_node(&text, &dir, module.reach),
            Language::Shell => self.follow_shell_file(&text, [&dir, &main], module.reach),
            // Python follows a link to the main script, but not one to a module.
            Language::Python if module.main.is_some() => {
                self.follow_python(
                    &text,
                    [&module.path.with_file_name(""), &main],
                    module.reach,
                );
            }
            Language::Python => self.follow_python(&text, [&dir, &main], module.reach),
        }
    }

    /// Follows the interpreter of a program. Returns its directory and its language, if it is a script in a known one.
    fn start(&mut self, real: &Path) -> Option<(PathBuf, Language)> {
        let start = read(real, FIRST_LINE_BYTES_MAX);
        let line = start
            .strip_prefix("#!")
            .and_then(|text| text.lines().next());
        let words = line.unwrap_or_default().split_whitespace();
        let interpreter: Vec<String> = words.map(str::to_owned).collect();
        for word in &interpreter {
            self.add_interpreter(word);
        }
        Some((real.with_file_name(""), Language::of(real, &interpreter)?))
    }

    /// `dirs` are the directories of the module and of the main script.
    fn follow_python(&mut self, text: &str, [dir, main]: [&Path; 2], reach: Reach) {
        for root in python::added_roots(text, dir) {
            let root = cleaned(&root);
            if self.python_roots.insert((root.clone(), reach)) {
                self.follow_earlier_imports(&root, reach);
            }
        }
        let names = python::imported_names(text);
        let absolute = names.iter().filter(|name| !name.starts_with('.'));
        self.python_imports
            .extend(absolute.map(|name| (name.clone(), main.to_owned())));
        let mut roots = vec![(main.to_owned(), reach)];
        roots.extend(self.python_roots.iter().cloned());
        for name in &names {
            let is_relative = name.starts_with('.');
            if !is_relative {
                self.follow_unowned(name, main);
            }
            for (root, of_root) in &roots[..if is_relative { 1 } else { roots.len() }] {
                for path in python::resolve(name, dir, root) {
                    self.add(&path, *of_root, Some((main.to_owned(), Language::Python)));
                }
            }
        }
    }

    /// Follows an import to a module that was put into a `site-packages` by hand, so that no version covers it.
    fn follow_unowned(&mut self, name: &str, main: &Path) {
        let top = name.split('.').next().unwrap_or(name);
        for site in self.package_dirs.clone() {
            let files = python::resolve(name, &site, &site);
            if files.is_empty() || !PACKAGE_DIRS.iter().any(|dir| site.ends_with(dir)) {
                continue;
            }
            let owned = self.owned.entry(site.clone());
            if owned
                .or_insert_with(|| packages::owned_names(&site))
                .contains(top)
            {
                continue;
            }
            let path = cleaned(&site.join(top));
            self.unowned.extend([path.with_extension("py"), path]);
            for file in files {
                self.add(
                    &file,
                    Reach::Host,
                    Some((main.to_owned(), Language::Python)),
                );
            }
        }
    }

    /// Searches a new directory of `sys.path`, as `import paths, helper` does if `paths` adds the directory of `helper`.
    fn follow_earlier_imports(&mut self, root: &Path, reach: Reach) {
        for (name, main) in self.python_imports.clone() {
            for path in python::resolve(&name, root, root) {
                self.add(&path, reach, Some((main.clone(), Language::Python)));
            }
        }
    }

    fn follow_node(&mut self, text: &str, dir: &Path, reach: Reach) {
        let main = Some((PathBuf::new(), Language::Node));
        if let Some(manifest) = node::manifest_with_type(dir) {
            self.add(&manifest, reach, main.clone());
        }
        for name in node::imports(text) {
            if let Some(path) = node::resolve(name, dir) {
                self.add(&path, reach, main.clone());
                continue;
            }
            let near = dir.ancestors().map(|dir| dir.join(NODE_MODULES));
            let mut dirs = near.chain(self.named.search_path("NODE_PATH"));
            let Some(package) = node::package_of(name) else {
                continue;
            };
            let Some(installed) = dirs.find(|dir| dir.join(package).is_dir()) else {
                continue;
            };
            // A package of the same workspace is a link to its sources.
            let real = installed.join(package).canonicalize().unwrap_or_default();
            if !real.iter().any(|name| name == NODE_MODULES) {
                self.named.add_path(&real);
            }
            if reach == Reach::Copy {
                self.linked_dirs.insert(installed.clone());
            }
            self.package_dirs.insert(installed);
        }
    }

    fn follow_shell_file(&mut self, text: &str, dirs: [&Path; 2], reach: Reach) {
        let script = ShellScript::parse(text);
        let neighbors = sourced::neighbors(&script, &dirs);
        for path in neighbors.sourced {
            self.add(&path, reach, Some((dirs[1].to_owned(), Language::Shell)));
        }
        for path in neighbors.programs {
            self.add(&path, reach, None);
        }
        // An installed script names the directories of its installation, which are no data.
        let is_installed = reach == Reach::Host && !dirs[0].starts_with(&self.project);
        let before = is_installed.then(|| self.named.clone());
        self.follow_shell(&script);
        if let Some(before) = before {
            self.named = before;
        }
    }
}

/// Returns the beginning of a file, or nothing if it cannot be read.
fn read(path: &Path, bytes_max: u64) -> String {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path);
    let _best_effort = file.and_then(|file| file.take(bytes_max).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns an absolute path without `.` and `..`.
fn cleaned(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            clean = clean.canonicalize().unwrap_or(clean);
            clean.pop();
        } else {
            clean.push(component);
        }
    }
    clean
}

#[cfg(test)]
mod tests;

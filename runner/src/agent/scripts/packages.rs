//! Lists the packages that are installed for Python, conda and Node. It reads the records of their managers, and starts no program.

use crate::hashes::stamp::sha256;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Maximum number of entries that are read from one directory. The largest environments have a few thousand.
const ENTRIES_MAX: usize = 50_000;
/// The files in which npm, pnpm and Yarn record all that is installed in `node_modules`, at any depth.
const NODE_LOCKS: [&str; 3] = [".package-lock.json", ".pnpm/lock.yaml", ".yarn-integrity"];
pub(super) const NODE_MODULES: &str = "node_modules";
const CONDA_META: &str = "conda-meta";
const VENV_CONFIG: &str = "pyvenv.cfg";

/// An installed package.
pub(super) struct Package {
    pub(super) name: String,
    pub(super) version: String,
    /// A file or directory that an installation replaces.
    pub(super) path: PathBuf,
}

/// Returns the virtual or conda environment that has this file in its `bin`.
pub(super) fn environment_of(program: &Path) -> Option<&Path> {
    let prefix = program
        .parent()
        .filter(|dir| dir.ends_with("bin"))?
        .parent()?;
    let is_environment = prefix.join(VENV_CONFIG).is_file() || prefix.join(CONDA_META).is_dir();
    is_environment.then_some(prefix)
}

/// Returns the directories with the packages of an installation of Python or conda. Those of the system's distribution do not
/// count, like its programs.
pub(super) fn dirs_of_prefix(prefix: &Path, home: Option<&Path>) -> Vec<PathBuf> {
    let config = std::fs::read_to_string(prefix.join(VENV_CONFIG)).unwrap_or_default();
    let setting = |name: &str| {
        let mut pairs = config.lines().filter_map(|line| line.split_once('='));
        pairs.find_map(|(key, value)| (key.trim() == name).then(|| value.trim()))
    };
    let mut prefixes = vec![prefix.to_owned()];
    if config.is_empty() || setting("include-system-site-packages") == Some("true") {
        let base = setting("home").and_then(|bin| Path::new(bin).parent());
        prefixes.extend(base.map(Path::to_owned));
        if let Some(home) = home {
            prefixes.push(home.join(".local"));
            prefixes.extend(entries(&home.join("Library/Python")));
        }
    }
    let mut dirs = Vec::new();
    for prefix in &prefixes {
        let is_system = prefix == Path::new("/usr") || prefix == Path::new("/");
        let prefix = if is_system {
            Path::new("/usr/local")
        } else {
            prefix
        };
        dirs.push(prefix.join(CONDA_META));
        for version in entries(&prefix.join("lib")) {
            if is_python(&name_of(&version)) {
                dirs.extend(["site-packages", "dist-packages"].map(|name| version.join(name)));
            }
        }
    }
    dirs.retain(|dir| dir.is_dir());
    dirs
}

/// Returns the installations that an interpreter may belong to. A shim of pyenv starts one of several.
pub(super) fn prefixes_of_python(interpreter: &Path) -> Vec<PathBuf> {
    if let Some(prefix) = environment_of(interpreter) {
        return vec![prefix.to_owned()];
    }
    let real = interpreter.canonicalize().unwrap_or_default();
    let Some(prefix) = real.ancestors().nth(2) else {
        return Vec::new();
    };
    if real.parent() == Some(&prefix.join("shims")) {
        return entries(&prefix.join("versions"));
    }
    vec![prefix.to_owned()]
}

/// Whether a name is `python` or `pypy`, with or without a version.
pub(super) fn is_python(name: &str) -> bool {
    let version = name.strip_prefix("python").or(name.strip_prefix("pypy"));
    version.is_some_and(|version| {
        version.is_empty() || version.starts_with(|first: char| first.is_ascii_digit())
    })
}

/// Lists a `site-packages`, a `conda-meta` or a `node_modules`.
pub(super) fn list(dir: &Path) -> Vec<Package> {
    let entries = entries(dir).into_iter();
    if dir.ends_with(NODE_MODULES) {
        node_packages(dir)
    } else if dir.ends_with(CONDA_META) {
        entries.filter_map(conda_package).collect()
    } else {
        entries.filter_map(python_package).collect()
    }
}

/// Reads a name such as `textlib-1.0.dist-info`.
fn python_package(path: PathBuf) -> Option<Package> {
    let file_name = name_of(&path);
    let stem = file_name.strip_suffix(".dist-info");
    let (name, version) = stem
        .or(file_name.strip_suffix(".egg-info"))?
        .split_once('-')?;
    let mut version = version.to_owned();
    // A package from a directory or a repository changes without a new version. Its record has the hashes of its files.
    if path.join("direct_url.json").exists() {
        version += &sha256(&path.join("RECORD")).unwrap_or_default();
    }
    Some(Package {
        name: name.to_owned(),
        version,
        path,
    })
}

/// Reads a name such as `lib-a-1.0-h5eee_0.json`, which ends with a version and a build.
fn conda_package(path: PathBuf) -> Option<Package> {
    let file_name = name_of(&path);
    let stem = file_name.strip_suffix(".json")?;
    let (name, version) = stem.split_at(stem.rmatch_indices('-').nth(1)?.0);
    Some(Package {
        name: name.to_owned(),
        version: version.to_owned(),
        path,
    })
}

fn node_packages(dir: &Path) -> Vec<Package> {
    let mut packages = Vec::new();
    for name in NODE_LOCKS {
        let path = dir.join(name);
        if let Ok(version) = sha256(&path) {
            let name = format!("list {NODE_MODULES}/{name}");
            packages.push(Package {
                name,
                version,
                path,
            });
        }
    }
    let with_scopes = entries(dir).into_iter().flat_map(|path| {
        if name_of(&path).starts_with('@') {
            entries(&path)
        } else {
            vec![path]
        }
    });
    for package in with_scopes {
        let path = package.join("package.json");
        if let (Ok(name), Ok(version)) = (package.strip_prefix(dir), sha256(&path)) {
            let name = name.to_string_lossy().into_owned();
            packages.push(Package {
                name,
                version,
                path,
            });
        }
    }
    packages
}

/// Returns the names at the top of a `site-packages` that belong to its packages, without their extensions.
pub(super) fn owned_names(site: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for package in list(site) {
        for record in ["RECORD", "top_level.txt"] {
            let text = std::fs::read_to_string(package.path.join(record)).unwrap_or_default();
            let own = text
                .lines()
                .filter_map(|line| line.split(['/', '.', ',']).next());
            names.extend(own.collect::<BTreeSet<_>>().into_iter().map(str::to_owned));
        }
    }
    names
}

/// Returns the directories from which Python imports the editable packages of a `site-packages`.
pub(super) fn editable_roots(site: &Path) -> Vec<PathBuf> {
    let mut roots = Vec::new();
    for path in entries(site) {
        let name = name_of(&path);
        let text = || std::fs::read_to_string(&path).unwrap_or_default();
        if name.ends_with(".pth") {
            roots.extend(text().lines().map(|line| site.join(line.trim())));
        } else if name.starts_with("__editable__") && name.ends_with(".py") {
            // The finder of setuptools maps the name of each package to its directory.
            let text = text();
            let mappings = text.lines().filter(|line| line.starts_with("MAPPING"));
            let strings = mappings.flat_map(|line| line.split(['\'', '"']));
            let packages = strings.map(Path::new).filter(|path| path.is_absolute());
            roots.extend(packages.filter_map(Path::parent).map(Path::to_owned));
        }
    }
    roots.retain(|root| root.is_dir() && root != site);
    roots
}

fn name_of(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Returns the sorted entries of a directory, if it can be read.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = dir.read_dir().into_iter().flatten().map_while(Result::ok);
    let mut paths: Vec<PathBuf> = entries
        .take(ENTRIES_MAX)
        .map(|entry| entry.path())
        .collect();
    paths.sort();
    paths
}

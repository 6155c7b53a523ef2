//! Follows the commands of a shell script to the programs, scripts and environments that they use.

use super::{Language, Reach, Search, cleaned};
use crate::agent::scripts::named::{program_name, without_wrappers};
use crate::agent::scripts::shell::ShellScript;
use crate::agent::scripts::{has_extension, is_executable, is_reserved, packages};
use std::path::{Path, PathBuf};

const CONDA_PROGRAMS: [&str; 3] = ["conda", "mamba", "micromamba"];
/// The words after which a command of conda names an environment.
const CONDA_OPTIONS: [&str; 5] = ["--name", "--prefix", "-n", "-p", "activate"];

impl Search {
    pub(super) fn follow_shell(&mut self, script: &ShellScript) {
        let old_path = self.named.search_path("PATH");
        self.named.add_script(script, &self.project);
        for dir in self.named.search_path("PATH") {
            let program = self.project.join(&dir).join("python");
            if let Some(prefix) =
                packages::environment_of(&program).filter(|_| !old_path.contains(&dir))
            {
                self.add_prefix(prefix);
            }
        }
        for root in self.named.search_path("PYTHONPATH") {
            self.add_python_root(&root);
        }
        // The environments come first, because they add to the places of modules.
        for word in script.commands.iter().flatten() {
            self.add_interpreter(word);
        }
        for command in &script.commands {
            let command = without_wrappers(command);
            self.follow_files(command);
            self.follow_conda(command);
        }
        for command in &script.commands {
            self.follow_python_options(command, &script.here_documents);
        }
    }

    /// Adds the program of a command, the file that it sources, and the scripts among its arguments.
    fn follow_files(&mut self, command: &[String]) {
        let is_source = matches!(command[0].as_str(), "." | "source");
        for (index, word) in command.iter().enumerate() {
            let is_sourced = is_source && index == 1;
            if index > 0 && !is_sourced && !has_extension(word) {
                continue;
            }
            let files = if index == 0 {
                self.programs(word)
            } else {
                self.files_of(word)
            };
            for (path, reach) in files {
                if let Some(prefix) = packages::environment_of(&path) {
                    self.add_prefix(prefix);
                }
                let main = is_sourced.then(|| (path.with_file_name(""), Language::Shell));
                self.add(&path, reach, main);
            }
        }
    }

    /// Returns the files for which a word can stand. A relative path starts at the directory of the job.
    fn files_of(&self, word: &str) -> Vec<(PathBuf, Reach)> {
        let elsewhere = self.named.paths(word).into_iter();
        let mut files: Vec<_> = elsewhere.map(|path| (path, Reach::Host)).collect();
        let text = self.named.expand(word);
        if !text.starts_with('/') && !text.contains("..") && !is_reserved(&text) {
            files.push((self.project.join(text), Reach::Copy));
        }
        files
    }

    /// Like [`Self::files_of`], for a word that names a program.
    fn programs(&self, word: &str) -> Vec<(PathBuf, Reach)> {
        let name = self.named.expand(word);
        if name.contains('/') {
            return self.files_of(word);
        }
        let dirs = self.named.search_path("PATH").into_iter();
        let mut paths = dirs
            .filter(|dir| dir.is_absolute())
            .map(|dir| dir.join(&name));
        let found = paths.find(|path| is_executable(path));
        found.map(|path| (path, Reach::Host)).into_iter().collect()
    }

    /// Adds the packages of the interpreter that a word names, if it is one of Python.
    pub(super) fn add_interpreter(&mut self, word: &str) {
        if !packages::is_python(program_name(&self.named.expand(word))) {
            return;
        }
        for (interpreter, _) in self.programs(word) {
            for prefix in packages::prefixes_of_python(&interpreter) {
                self.add_prefix(&prefix);
            }
        }
    }

    /// Adds the packages of an installation of Python or conda.
    pub(super) fn add_prefix(&mut self, prefix: &Path) {
        let home = self.named.search_path("HOME").pop();
        for dir in packages::dirs_of_prefix(prefix, home.as_deref()) {
            if self.package_dirs.insert(dir.clone()) {
                let roots = packages::editable_roots(&dir).into_iter();
                self.python_roots
                    .extend(roots.map(|root| (cleaned(&root), Reach::Host)));
            }
        }
    }

    /// Adds an entry of `PYTHONPATH`. `pip install --target` fills such a directory.
    fn add_python_root(&mut self, root: &Path) {
        if root.is_absolute() {
            self.package_dirs.insert(root.to_owned());
            self.python_roots.insert((cleaned(root), Reach::Host));
            return;
        }
        let in_project = cleaned(&self.project.join(root));
        self.python_roots.insert((in_project, Reach::Copy));
        let dirs = self.named.dirs.iter();
        self.python_roots
            .extend(dirs.map(|dir| (cleaned(&dir.join(root)), Reach::Host)));
    }

    /// Follows `python -m MODULE`, `python -c CODE`, and code in a here-document. They import from the working directory.
    fn follow_python_options(&mut self, command: &[String], here_documents: &[String]) {
        let is_python = |word: &String| packages::is_python(program_name(&self.named.expand(word)));
        let Some(start) = command.iter().position(is_python) else {
            return;
        };
        let mut texts = here_documents.to_vec();
        for pair in command[start + 1..].windows(2) {
            let is_option = pair[0].starts_with('-') && !pair[0].starts_with("--");
            if is_option && pair[0].ends_with('m') {
                texts.push(format!("import {}.__main__", pair[1]));
            } else if is_option && pair[0].ends_with('c') {
                texts.push(pair[1].clone());
            }
        }
        let elsewhere = self.named.dirs.iter().map(|dir| (dir.clone(), Reach::Host));
        let dirs: Vec<_> = elsewhere
            .chain([(self.project.clone(), Reach::Copy)])
            .collect();
        for (dir, reach) in dirs {
            for text in &texts {
                self.follow_python(text, [&dir, &dir], reach);
            }
        }
    }

    /// Adds the environment that a command of conda names.
    fn follow_conda(&mut self, command: &[String]) {
        if !CONDA_PROGRAMS.contains(&program_name(&command[0])) {
            return;
        }
        let mut pairs = command.windows(2);
        let Some(pair) = pairs.find(|pair| CONDA_OPTIONS.contains(&pair[0].as_str())) else {
            return;
        };
        let programs = self.programs(&command[0]);
        let installations = programs
            .iter()
            .filter_map(|(path, _)| path.ancestors().nth(2));
        let mut bases: Vec<PathBuf> = installations.map(Path::to_owned).collect();
        bases.extend(self.named.search_path("MAMBA_ROOT_PREFIX"));
        for home in self.named.search_path("HOME") {
            bases.extend([".conda", "micromamba"].map(|name| home.join(name)));
        }
        let name = self.named.expand(&pair[1]);
        for base in bases {
            // An absolute path replaces the base.
            let prefix = base.join("envs").join(&name);
            if prefix.is_dir() {
                self.add_prefix(&prefix);
            }
        }
    }
}

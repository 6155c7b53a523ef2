//! Loads the settings. Collects the values of all sources as text, in the order of increasing precedence, and then parses them.

use super::table::{DEFINITIONS, Definition};
use super::values::Value;
use super::{FlagValues, Pattern, Settings, context, contexts_file};
use crate::encoding::BYTE_ORDER_MARK;
use crate::files;
use crate::runtime::exit::Failure;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// The limit on the size of the configuration file.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

/// The characters that remain of the end of a line.
const LINE_ENDS: [char; 2] = ['\r', '\n'];

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// No source sets it.
    Default,
    /// The configuration file.
    File(PathBuf),
    /// The environment variable with this name.
    Environment(&'static str),
    /// The flag of the setting with this name.
    Flag(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file {}", path.display()),
            Self::Environment(name) => write!(f, "environment {name}"),
            Self::Flag(name) => write!(f, "flag --{}", name.replace('_', "-")),
        }
    }
}

/// The text and the origin of each value, by the name of its setting.
pub(super) type Given = BTreeMap<&'static str, (String, Origin)>;

impl Settings {
    /// Returns the memory of this process in bytes: the setting, the limit of its container, or the memory of the host.
    pub fn available_memory(&self) -> u64 {
        crate::memory::available(self.memory_bytes)
    }

    /// Loads the settings of this process from its environment, its configuration file and `flags`. If they select a context, the
    /// process opens the bucket of that context with its variables from now on.
    ///
    /// # Errors
    /// All problems of the configuration together, with the exit code 78.
    pub fn load(pattern: Pattern, flags: &FlagValues) -> Result<Self, Failure> {
        let settings = with_environment(|variables| Self::load_from(pattern, flags, variables))?;
        if let Some(bucket) = settings.context_bucket() {
            bucket.select();
        }
        Ok(settings)
    }

    /// Like [`Self::load`], for a process that is no client. A server must not take the stores of the context in its user's shell.
    ///
    /// # Errors
    /// Also if a flag names a context.
    pub fn load_without_context(pattern: Pattern, flags: &FlagValues) -> Result<Self, Failure> {
        with_environment(|variables| {
            let mut problems = Vec::new();
            let mut given = collect(flags, variables, &mut problems);
            problems.extend(context::ignore(&mut given).err());
            Self::checked(pattern, given, problems)
        })
    }

    /// Loads the settings from `variables` instead of the environment of this process.
    ///
    /// # Errors
    /// All problems of the configuration.
    pub fn load_from(
        pattern: Pattern,
        flags: &FlagValues,
        variables: &[(&str, &str)],
    ) -> Result<Self, Vec<String>> {
        let mut problems = Vec::new();
        let mut given = collect(flags, variables, &mut problems);
        let entry = context::apply(&mut given, variables).unwrap_or_else(|problem| {
            problems.push(problem);
            None
        });
        // The problems so far quote the names of variables, which must not change.
        let adapts = entry.is_some() && problems.is_empty();
        let mut settings = Self::checked(pattern, given, problems).map_err(|mut problems| {
            for problem in problems.iter_mut().filter(|_| adapts) {
                *problem = context::with_settings(problem, Self::name_in_context);
            }
            problems
        })?;
        settings.entry = entry.map(Box::new);
        Ok(settings)
    }

    /// Returns the defaults, whatever the environment contains.
    #[cfg(feature = "replica")]
    pub(in crate::runtime) fn defaults(pattern: Pattern) -> Self {
        Self::checked(pattern, Given::new(), Vec::new())
            .expect("the defaults are valid, because each program starts without settings")
    }

    /// Adds the defaults, and parses the values.
    fn checked(
        pattern: Pattern,
        mut given: Given,
        mut problems: Vec<String>,
    ) -> Result<Self, Vec<String>> {
        for row in DEFINITIONS {
            if let Some(text) = row.default.text(pattern) {
                given.entry(row.name).or_insert((text, Origin::Default));
            }
        }
        let settings = Self::parse(pattern, given, &mut problems);
        match settings {
            Some(settings) if problems.is_empty() => {
                problems = settings.tls_problems();
                problems.is_empty().then_some(settings).ok_or(problems)
            }
            _ => Err(problems),
        }
    }

    /// Whether any source sets the setting with this name.
    pub fn is_set(&self, name: &str) -> bool {
        let given = self.given.get(name);
        given.is_some_and(|(_, origin)| *origin != Origin::Default)
    }

    /// Returns every setting with its value and the origin of the value, in the order of the documentation.
    /// Credentials are redacted.
    pub fn show(&self) -> impl Iterator<Item = (&'static Definition, Option<String>, &Origin)> {
        DEFINITIONS
            .iter()
            .map(|row| match self.given.get(row.name) {
                Some((text, origin)) => (row, Some((row.show)(text)), origin),
                None => (row, None, &Origin::Default),
            })
    }
}

/// Calls `load` with the variables of this process, and combines its problems.
pub(super) fn with_environment<T>(
    load: impl FnOnce(&[(&str, &str)]) -> Result<T, Vec<String>>,
) -> Result<T, Failure> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let variables: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        // The first name in a file of variables can begin with the mark of that file.
        .map(|(name, value)| (name.replace(BYTE_ORDER_MARK, ""), value))
        .filter(|(name, _)| name.starts_with("QUORATE_") || name == "RUST_LOG")
        .collect();
    let variables: Vec<(&str, &str)> = variables
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    load(&variables).map_err(|problems| {
        Failure::config(match problems.as_slice() {
            [one] => format!("configuration: {one}"),
            many => format!(
                "the configuration has {} problems:\n  - {}",
                many.len(),
                many.join("\n  - ")
            ),
        })
    })
}

/// Returns the values of the configuration file, the variables and the flags.
pub(super) fn collect(
    flags: &FlagValues,
    variables: &[(&str, &str)],
    problems: &mut Vec<String>,
) -> Given {
    let mut overrides = Given::new();
    for (name, value) in variables {
        match DEFINITIONS.iter().find(|row| row.env == *name) {
            // An empty variable counts as unset, because Compose passes an empty string for a variable that the user has left
            // out.
            Some(_) if value.trim_end_matches(LINE_ENDS).is_empty() => {}
            Some(row) => {
                let origin = Origin::Environment(row.env);
                overrides.insert(row.name, ((*value).to_owned(), origin));
            }
            None if is_service_link(name) || *name == contexts_file::VARIABLE => {}
            None => problems.push(unknown("environment variable", name, |row| row.env)),
        }
    }
    for (name, value) in flags {
        overrides.insert(name, (value.clone(), Origin::Flag(name)));
    }
    for (name, (value, origin)) in &mut overrides {
        match without_line_end(value) {
            Ok(trimmed) => *value = trimmed,
            Err(problem) => problems.push(format!("{name} (from {origin}): {problem}")),
        }
    }
    let mut given = Given::new();
    if let Some((path, _)) = overrides.get("config") {
        read_file(Path::new(path), &mut given, problems);
    }
    given.extend(overrides);
    given
}

/// Removes the line end from a variable or a flag. A shell leaves a carriage return there if its script has CRLF line ends.
///
/// # Errors
/// A path exists whose name includes the line end. It may contain data, which the path without the line end would not have.
pub fn without_line_end(value: &str) -> Result<String, String> {
    let trimmed = value.trim_end_matches(LINE_ENDS);
    let path = value.strip_prefix("file://").unwrap_or(value);
    if trimmed != value && Path::new(path).exists() {
        return Err(format!(
            "the value ends with a carriage return or a line feed, and {path:?} exists with that name; rename it, and save the \
             file that sets the value with LF line ends"
        ));
    }
    Ok(trimmed.to_owned())
}

/// Parses the value of one setting. If it is missing or invalid, adds a message to `problems` and returns `None`.
pub(super) fn parse<T: Value>(name: &str, given: &Given, problems: &mut Vec<String>) -> Option<T> {
    let (problem, origin) = match given.get(name) {
        None => match T::absent() {
            None => ("it is required".to_owned(), &Origin::Default),
            absent => return absent,
        },
        Some((text, origin)) if text.contains(char::REPLACEMENT_CHARACTER) => {
            ("the value is not UTF-8".to_owned(), origin)
        }
        Some((text, origin)) => match T::parse(text) {
            Ok(value) => return Some(value),
            Err(problem) => (problem, origin),
        },
    };
    problems.push(format!("{name} (from {origin}): {problem}"));
    None
}

/// Whether Kubernetes sets this variable for a Service whose name begins with `quorate`.
pub(super) fn is_service_link(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST")
        || variable.contains("_SERVICE_PORT")
        || variable.ends_with("_PORT")
        || variable.contains("_PORT_")
}

/// Describes an unknown name and suggests the most similar known one.
fn unknown(what: &str, name: &str, key: fn(&Definition) -> &'static str) -> String {
    let name: String = name.chars().take(80).collect();
    let distance = |known: &&str| match known.strip_prefix(name.as_str()) {
        // A name that lacks only its last words, such as `token` for `token_file`, counts as one edit.
        Some(rest) if rest.starts_with('_') => 1,
        _ => strsim::osa_distance(&name, known),
    };
    let known = DEFINITIONS.iter().map(key).filter(|name| *name != "config");
    let known = known.chain([contexts_file::VARIABLE]);
    let hint = known.min_by_key(distance).unwrap_or("nothing");
    format!("{what} {name} is not known; did you mean {hint}? (`quorate config show` lists all)")
}

fn read_file(path: &Path, given: &mut Given, problems: &mut Vec<String>) {
    let shown = path.display();
    let table = match files::read(path, FILE_BYTES_MAX) {
        Err(problem) => {
            return problems.push(format!("the configuration file cannot be used: {problem}"));
        }
        Ok(text) => match text.parse::<toml::Table>() {
            Err(error) => {
                let error = error.to_string();
                return problems.push(format!("{shown} is not TOML: {}", error.trim_end()));
            }
            Ok(table) => table,
        },
    };
    for (key, value) in table {
        let row = DEFINITIONS
            .iter()
            .find(|row| row.name == key && key != "config");
        match (row, to_text(&value)) {
            (Some(row), Some(text)) => {
                given.insert(row.name, (text, Origin::File(path.to_owned())));
            }
            (Some(row), None) => problems.push(format!(
                "{shown}: {key}: write the value as a string, as in {key} = \"{}\"",
                row.value_name
            )),
            (None, _) => {
                problems.push(format!("{shown}: {}", unknown("key", &key, |row| row.name)));
            }
        }
    }
}

/// Converts a TOML value to the text that a variable would have: lists are separated by commas, and tables are
/// written as `key=value`.
pub(super) fn to_text(value: &toml::Value) -> Option<String> {
    let items: Vec<String> = match value {
        toml::Value::String(text) => return Some(text.clone()),
        toml::Value::Integer(number) => return Some(number.to_string()),
        toml::Value::Boolean(switch) => return Some(switch.to_string()),
        toml::Value::Float(_) | toml::Value::Datetime(_) => return None,
        toml::Value::Array(items) => items.iter().map(to_text).collect::<Option<_>>()?,
        toml::Value::Table(items) => items
            .iter()
            .map(|(key, value)| Some(format!("{key}={}", to_text(value)?)))
            .collect::<Option<_>>()?,
    };
    Some(items.join(","))
}

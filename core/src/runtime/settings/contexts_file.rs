//! Reads the file that gives names to clusters. Its errors never quote a value, which may be a secret in the wrong place.

use super::load::{FILE_BYTES_MAX, to_text};
use crate::buckets::ContextBucket;
use crate::files;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The variable that names the file. It is no setting, so that all contexts of a process come from one file.
pub(super) const VARIABLE: &str = "QUORATE_CONTEXTS_FILE";

/// The settings that belong to one cluster, and whether each names a file.
pub(super) const SETTINGS: [(&str, bool); 8] = [
    ("servers", false),
    ("servers_token_file", true),
    ("servers_ca", true),
    ("servers_cert", true),
    ("servers_key", true),
    ("blobs", false),
    ("store", false),
    ("store_password_file", true),
];

/// The beginnings of the names of the variables that a bucket reads.
const BUCKET_VARIABLES: [&str; 6] = ["AWS_", "GOOGLE_", "GCE_", "AZURE_", "IDENTITY_", "HOME"];
/// The ends of the names of those variables of a bucket that contain a path, and of those that contain a secret.
const PATH_VARIABLES: [&str; 4] = ["_FILE", "_CREDENTIALS", "_BUNDLE", "HOME"];
const SECRET_VARIABLES: [&str; 3] = ["_KEY", "_TOKEN", "_SECRET"];

const PROFILES: &str = "AWS_SHARED_CREDENTIALS_FILE";

const FORMAT: &str =
    "for each cluster, write a line [contexts.NAME], and below it servers = \"http://HOST:PORT\"";

/// The file. An entry is checked only when it is used, so that a mistake affects no other context.
pub(super) struct ContextsFile {
    pub(super) path: PathBuf,
    entries: toml::Table,
}

/// The entry of one context, with absolute paths.
#[derive(Clone, Default)]
pub(super) struct Entry {
    pub(super) settings: BTreeMap<&'static str, String>,
    pub(super) kube_context: Option<String>,
    pub(super) bucket: Option<ContextBucket>,
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Entry").finish_non_exhaustive()
    }
}

impl ContextsFile {
    /// Reads the file that `variables` name, or else the default one.
    pub(super) fn read(variables: &[(&str, &str)]) -> Result<Self, String> {
        let path = locate(variables)?;
        let shown = path.display();
        let text = files::read(&path, FILE_BYTES_MAX).map_err(|problem| {
            format!("{problem}; name another file with {VARIABLE}, or create it: {FORMAT}")
        })?;
        let mut table = text.parse::<toml::Table>().map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |it| it.start));
            let line = 1 + before.filter(|byte| *byte == b'\n').count();
            let problem = match text.lines().nth(line - 1) {
                Some(it) if it.contains(['\u{a0}', '“', '”']) => {
                    "replace its no-break spaces or curly quotes with plain ones"
                }
                _ => error.message(),
            };
            format!("{shown}:{line}: this is not TOML: {problem}")
        })?;
        match (table.remove("contexts"), table.keys().next()) {
            (_, Some(key)) => Err(format!("{shown}: the key {key:.80} is not known; {FORMAT}")),
            (Some(toml::Value::Table(entries)), None) if !entries.is_empty() => {
                Ok(Self { path, entries })
            }
            _ => Err(format!("{shown} has no contexts; {FORMAT}")),
        }
    }

    /// Returns the names of the contexts in alphabetical order.
    pub(super) fn names(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.entries.keys().cloned());
        names.sort();
        names
    }

    pub(super) fn entry(&self, name: &str) -> Result<Entry, String> {
        let shown = self.path.display();
        let Some(entry) = self.entries.get(name) else {
            let names = self.names().join(", ");
            return Err(format!(
                "{shown} has no context {name:?}; add it, or choose one of {names}"
            ));
        };
        self.parse(entry)
            .map_err(|problem| format!("{shown}: context {name}: {problem}"))
    }

    fn parse(&self, table: &toml::Value) -> Result<Entry, String> {
        let (mut entry, mut variables) = (Entry::default(), None);
        for (key, value) in table.as_table().ok_or(FORMAT)? {
            if let Some(&(name, is_file)) = SETTINGS.iter().find(|(name, _)| name == key) {
                let text = match text_of(key, value)? {
                    path if is_file => self.existing(key, &path)?,
                    path if name == "blobs" && !path.contains(':') => self.file_url(&path)?,
                    text => text,
                };
                entry.settings.insert(name, text);
            } else if key == "kube_context" {
                entry.kube_context = Some(text_of(key, value)?);
            } else if key == "blobs_env" {
                variables = Some(self.variables(value)?);
            } else {
                return Err(unknown(key, value));
            }
        }
        let url = entry.settings.get("blobs").cloned().unwrap_or_default();
        entry.bucket = variables.map(|variables| ContextBucket { url, variables });
        entry.check()?;
        Ok(entry)
    }

    fn variables(&self, table: &toml::Value) -> Result<BTreeMap<String, String>, String> {
        let table = table.as_table();
        let mut variables = BTreeMap::new();
        for (name, value) in table.ok_or("write blobs_env = { NAME = \"VALUE\" }")? {
            // Without its credentials, a bucket would use the role of the host.
            let is_known = BUCKET_VARIABLES.iter().any(|start| name.starts_with(start));
            if !is_known || name.contains(char::is_lowercase) {
                return Err(format!(
                    "blobs_env: no bucket reads {name:.80}; write the name of its variable in capitals, such as AWS_PROFILE"
                ));
            }
            let mut text = text_of(name, value)?;
            if PATH_VARIABLES.iter().any(|end| name.ends_with(end)) {
                text = self.existing(name, &text)?;
            } else if SECRET_VARIABLES.iter().any(|end| name.ends_with(end)) {
                files::warn_if_public(&self.path);
            }
            variables.insert(name.clone(), text);
        }
        // Without the file, the role of the host would replace the profile.
        if variables.contains_key("AWS_PROFILE") && !variables.contains_key(PROFILES) {
            let home = with_home(variables.get("HOME").map_or("~", |it| it))?;
            let file = home.join(".aws/credentials");
            let shown = file.display().to_string();
            if !file.exists() {
                return Err(format!(
                    "AWS_PROFILE needs the keys in {shown}; create that file, or name another one with {PROFILES}"
                ));
            }
            variables.insert(PROFILES.to_owned(), shown);
        }
        Ok(variables)
    }

    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn existing(&self, key: &str, path: &str) -> Result<String, String> {
        let path = self.dir().join(with_home(path)?);
        match path.metadata() {
            Ok(_) => Ok(path.display().to_string()),
            Err(error) => Err(format!(
                "{key}: {error}; write the path of a file, absolute or relative to {}",
                self.dir().display()
            )),
        }
    }

    fn file_url(&self, path: &str) -> Result<String, String> {
        let url = format!("file://{}", self.dir().join(with_home(path)?).display());
        Ok(url.replace('%', "%25").replace('@', "%40"))
    }
}

impl Entry {
    /// Checks the keys that depend on each other.
    fn check(&self) -> Result<(), &'static str> {
        let begins = |key: &str, with: &str| {
            self.settings
                .get(key)
                .is_some_and(|it| it.starts_with(with))
        };
        let blobs = self.settings.get("blobs");
        let has_bucket = blobs.is_some_and(|url| crate::buckets::is_url(url));
        let rules = [
            (
                !self.settings.contains_key("servers") && !self.settings.contains_key("store"),
                "it names no cluster; add servers = \"http://HOST:PORT\"",
            ),
            (
                self.kube_context.is_some() && !begins("servers", "kubernetes://"),
                "kube_context applies only to servers = \"kubernetes://NAMESPACE/RELEASE\"; remove it",
            ),
            (
                self.kube_context.is_none() && begins("servers", "kubernetes://"),
                "it would change with the current context of kubectl; add kube_context = \"NAME\" from `kubectl config get-contexts`",
            ),
            (
                begins("store", "kubernetes"),
                "a store in Kubernetes always uses the current context of kubectl; remove the key, and pass --store instead of --context",
            ),
            (
                has_bucket && self.bucket.is_none(),
                "its bucket gets no credentials from the environment; add the variables, as in blobs_env = { AWS_PROFILE = \"NAME\" }, \
                 or blobs_env = {} for the role of this host",
            ),
            (
                !has_bucket && self.bucket.is_some(),
                "blobs_env applies only to a bucket; name one with blobs, or remove it",
            ),
        ];
        let broken = rules.into_iter().find(|(is_broken, _)| *is_broken);
        broken.map_or(Ok(()), |(_, problem)| Err(problem))
    }
}

fn locate(variables: &[(&str, &str)]) -> Result<PathBuf, String> {
    let named = variables.iter().find(|(name, _)| *name == VARIABLE);
    let named = named.map(|(_, path)| path.trim_end());
    let config = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    let path = match (named, config) {
        (Some(path), _) if !path.is_empty() => with_home(path)?,
        (_, Some(dir)) if dir.is_absolute() => dir.join("quorate/contexts.toml"),
        _ => with_home("~/.config/quorate/contexts.toml")?,
    };
    Ok(std::path::absolute(&path).unwrap_or(path))
}

/// Expands `~` as a shell does.
fn with_home(path: &str) -> Result<PathBuf, String> {
    let Ok(rest) = Path::new(path).strip_prefix("~") else {
        return Ok(path.into());
    };
    let mut home = std::env::home_dir().ok_or("the home directory is not known; set HOME")?;
    home.extend(rest);
    Ok(home)
}

fn text_of(key: &str, value: &toml::Value) -> Result<String, String> {
    let is_plain = !value.is_table() && (!value.is_array() || key == "servers");
    match to_text(value).as_deref().map(str::trim) {
        Some("") => Err(format!("{key} is empty; set it, or remove it")),
        Some(text) if text.contains(char::REPLACEMENT_CHARACTER) => {
            Err(format!("{key} is not UTF-8; save the file as UTF-8"))
        }
        Some(text) if is_plain => Ok(text.to_owned()),
        _ => Err(format!("write the value of {key} as one string")),
    }
}

fn unknown(key: &str, value: &toml::Value) -> String {
    let keys = SETTINGS.map(|(name, _)| name).join(", ");
    let dots = match value.is_table() {
        true => "; a name with a dot needs quotes, as in [contexts.\"a.b\"]",
        false => "",
    };
    format!("the key {key:.80} is not known; use {keys}, kube_context or blobs_env{dots}")
}

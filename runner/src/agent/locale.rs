//! The locale and the time zone of a command.
//!
//! The process that starts a run decides them, so that all hosts give the same results, and share them in the cache. The key of a
//! job has what its command really gets.

use super::Config;
use quorate_work_queue::machine::RunEnvironment;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::OnceCell;

/// The variables of a locale. Terminals and users of ssh put other things into further names that begin with `LC_`.
const LOCALE_VARIABLES: [&str; 14] = [
    "LANG",
    "LC_ADDRESS",
    "LC_ALL",
    "LC_COLLATE",
    "LC_CTYPE",
    "LC_IDENTIFICATION",
    "LC_MEASUREMENT",
    "LC_MESSAGES",
    "LC_MONETARY",
    "LC_NAME",
    "LC_NUMERIC",
    "LC_PAPER",
    "LC_TELEPHONE",
    "LC_TIME",
];
const ZONE: &str = "TZ";
const UTC: &str = "UTC";
/// The values of `TZ` for which programs print UTC.
const NAMES_OF_UTC: [&str; 6] = ["", UTC, "UTC0", "Etc/UTC", "Universal", "Etc/Universal"];
const SYSTEM_ZONE: &str = "/etc/localtime";
const ZONES_DIR: &str = "/usr/share/zoneinfo";
/// Maximum size of the file of a zone. They have a few kilobytes.
const ZONE_BYTES_MAX: u64 = 1 << 20;

/// The locale that replaces one that is not installed. Without it, programs would treat UTF-8 as single bytes.
const SUBSTITUTE: &str = "C.UTF-8";
/// The locales that need no installation, as [`normalized`] spells them.
const BUILT_IN: [&str; 4] = ["", "c", "posix", "c.utf8"];
/// The time in which `locale -a` must list the installed locales.
const LISTING_MAX: Duration = Duration::from_secs(10);

/// The variables `LANG`, `LC_*` and `TZ` of a command.
#[derive(Clone, Debug)]
pub(crate) struct Locale {
    variables: BTreeMap<String, String>,
    /// The time zone in effect. That of the system needs no variable.
    zone: String,
}

impl Locale {
    /// Returns the locale and the time zone of this process.
    pub(crate) fn of_host() -> &'static Self {
        static HOST: LazyLock<Locale> = LazyLock::new(|| {
            let texts = std::env::vars_os().filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            });
            Locale::new(texts.filter(|(name, _)| is_passed(name)).collect())
        });
        &HOST
    }

    fn new(variables: BTreeMap<String, String>) -> Self {
        let zone = portable_zone(variables.get(ZONE).map_or(SYSTEM_ZONE, String::as_str));
        Self { variables, zone }
    }

    /// Returns what the commands of a run get from a worker. For a run without an environment, that is the worker's own locale.
    pub(super) async fn of_run(environment: Option<&RunEnvironment>, config: &Config) -> Self {
        let Some(mut variables) = adopted(environment, config) else {
            return Self::of_host().under(&config.env);
        };
        for (name, locale) in variables.iter_mut().filter(|(name, _)| *name != ZONE) {
            let needed = normalized(locale);
            if !BUILT_IN.contains(&needed.as_str()) && !installed_locales().await.contains(&needed)
            {
                tracing::warn!(
                    "this host lacks the locale {locale} of the run, so its commands get {name}={SUBSTITUTE}"
                );
                SUBSTITUTE.clone_into(locale);
            }
        }
        Self::new(variables).under(&config.env)
    }

    /// Returns what is left of it next to the variables of `--env`. If they have `LANG`, no inherited category overrides that.
    pub(super) fn under(&self, env: &[(OsString, OsString)]) -> Self {
        let mut locale = self.clone();
        if env.iter().any(|(name, _)| name == "LANG") {
            locale.variables.retain(|name, _| name == ZONE);
        }
        locale
    }

    /// Returns the time zone of a run if this host lacks its file. Programs would use UTC without a word.
    pub(super) fn missing_zone(environment: &RunEnvironment, config: &Config) -> Option<String> {
        let zone = adopted(Some(environment), config)?.remove(ZONE)?;
        (needs_file(&zone) && !Path::new(ZONES_DIR).join(&zone).is_file()).then_some(zone)
    }

    /// Returns the variables that give another host this locale and this time zone.
    pub(crate) fn for_run(&self) -> BTreeMap<String, String> {
        let mut variables = self.variables.clone();
        variables.insert(ZONE.to_owned(), self.zone.clone());
        variables
    }

    /// Returns the variables that a command receives.
    pub(super) fn for_command(&self) -> Vec<(OsString, OsString)> {
        self.variables.clone().into_iter().map(os_pair).collect()
    }

    /// Returns the variables in the key of a job. UTC adds none, so that such keys are those of version 0.1.3.
    pub(super) fn keyed(&self) -> Vec<(OsString, OsString)> {
        let mut variables = self.for_run();
        variables.retain(|name, value| name != ZONE || value != UTC);
        variables.into_iter().map(os_pair).collect()
    }
}

fn os_pair((name, value): (String, String)) -> (OsString, OsString) {
    (name.into(), value.into())
}

fn is_passed(name: &str) -> bool {
    name == ZONE || LOCALE_VARIABLES.contains(&name)
}

/// Returns the variables that a worker takes from a run. Its `--env` has precedence, and the worker of a local run is the process
/// that has started it.
fn adopted(
    environment: Option<&RunEnvironment>,
    config: &Config,
) -> Option<BTreeMap<String, String>> {
    let is_local = config.local_files.is_some();
    let mut variables = environment.filter(|_| !is_local)?.variables.clone();
    let is_own = |name: &str| config.env.iter().any(|(own, _)| own == name);
    variables.retain(|name, _| is_passed(name) && !is_own(name));
    Some(variables)
}

/// Returns the name of a locale in one spelling, because `en_US.UTF-8` is listed as `en_US.utf8`.
fn normalized(locale: &str) -> String {
    locale.to_ascii_lowercase().replace('-', "")
}

/// Lists the locales once. A host without the program `locale` has none.
async fn installed_locales() -> &'static BTreeSet<String> {
    static INSTALLED: OnceCell<BTreeSet<String>> = OnceCell::const_new();
    let list = || async {
        let mut command = tokio::process::Command::new("locale");
        command.arg("-a").stdin(Stdio::null()).kill_on_drop(true);
        let Ok(Ok(output)) = tokio::time::timeout(LISTING_MAX, command.output()).await else {
            return BTreeSet::new();
        };
        let names = String::from_utf8_lossy(&output.stdout);
        names.lines().map(normalized).collect()
    };
    INSTALLED.get_or_init(list).await
}

/// Returns a value of `TZ` in a form that means the same on another host: the name of a zone, or a rule such as `JST-9`.
fn portable_zone(value: &str) -> String {
    let value = value.strip_prefix(':').unwrap_or(value);
    let zone = if value.starts_with('/') {
        let file = Path::new(value);
        // A container that mounts the zone of its host has that content under the name of UTC.
        let name = name_of_zone(file).filter(|name| !NAMES_OF_UTC.contains(&name.as_str()));
        name.or_else(|| rule_of_zone(file)).unwrap_or_default()
    } else {
        value.to_owned()
    };
    if NAMES_OF_UTC.contains(&zone.as_str()) {
        return UTC.to_owned();
    }
    zone
}

/// Returns the name of a file in a directory of zones, or of the one to which it links.
fn name_of_zone(file: &Path) -> Option<String> {
    let target = file.read_link().unwrap_or_else(|_| PathBuf::from(file));
    let (_, name) = target.to_str()?.rsplit_once("/zoneinfo/")?;
    Some(name.to_owned())
}

/// Returns the present rule of a zone, which is the last line of its file (RFC 8536, section 3.3).
fn rule_of_zone(file: &Path) -> Option<String> {
    let metadata = file.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > ZONE_BYTES_MAX {
        return None;
    }
    let content = std::fs::read(file).ok()?;
    let lines = content.strip_prefix(b"TZif")?.strip_suffix(b"\n")?;
    let rule = lines.rsplit(|byte| *byte == b'\n').next()?;
    String::from_utf8(rule.to_vec()).ok()
}

/// Whether a value of `TZ` names a file. A rule has an offset instead, and has a slash only in its dates.
fn needs_file(zone: &str) -> bool {
    let (start, _dates) = zone.split_once(',').unwrap_or((zone, ""));
    let is_rule = !start.contains('/') && start.contains(|letter: char| letter.is_ascii_digit());
    !is_rule && !NAMES_OF_UTC.contains(&zone) && zone != "GMT"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_gets_a_form_that_means_the_same_on_another_host() {
        let temp = tempfile::tempdir().unwrap();
        let path = |name: &str| temp.path().join(name).display().to_string();
        std::os::unix::fs::symlink("../usr/share/zoneinfo/Asia/Tokyo", path("link")).unwrap();
        std::fs::write(path("copy"), b"TZif2\0\xff\nCET-1CEST,M3.5.0,M10.5.0/3\n").unwrap();
        for (value, zone, is_file) in [
            ("", "UTC", false),
            (":Etc/UTC", "UTC", false),
            ("JST-9", "JST-9", false),
            ("Japan", "Japan", true),
            ("Etc/GMT+3", "Etc/GMT+3", true),
            (&path("link"), "Asia/Tokyo", true),
            (&path("copy"), "CET-1CEST,M3.5.0,M10.5.0/3", false),
            (&path("missing"), "UTC", false),
        ] {
            assert_eq!(portable_zone(value), zone, "{value}");
            assert_eq!(needs_file(zone), is_file, "{value}");
        }
    }

    #[test]
    fn only_the_categories_of_a_locale_are_inherited_and_not_next_to_an_own_lang() {
        assert!(is_passed("LC_COLLATE") && !is_passed("LC_TERMINAL_VERSION"));
        let locale = Locale::new([("LC_ALL".to_owned(), "C".to_owned())].into());
        assert_eq!(locale.under(&[]).for_command().len(), 1);
        assert_eq!(
            locale.under(&[("LANG".into(), "de".into())]).for_command(),
            []
        );
    }

    #[test]
    fn utc_adds_nothing_to_a_key() {
        for (zone, keyed) in [("Etc/UTC", 1), ("Asia/Tokyo", 2)] {
            let variables = [("LANG", "C.UTF-8"), (ZONE, zone)];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            assert_eq!(Locale::new(variables.into()).keyed().len(), keyed);
        }
    }
}

//! Prepares everything that the attempts of a command share, so that a wrong configuration fails before any job is leased.

use super::checks::CheckedScript;
use super::image::Place;
use super::workspace::Workspace;
use super::{Config, Locale, StartError, User};
use quorate_core::error::{Code, Error};
use quorate_core::supervisor::pool::Pool;
use quorate_core::supervisor::{Helper, Isolation, script};
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// State that all attempts of a command share.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) workspace: Workspace,
    pub(super) place: Arc<Place>,
    /// The command as it is written, but with the path of its program.
    pub(super) argv: Vec<OsString>,
    /// The script of `shell` or `bash`, which runs in place of `argv`.
    pub(super) script: Option<CheckedScript>,
    /// The environment of the command, without its locale, its secrets and the variables of the job.
    pub(super) env: Vec<(OsString, OsString)>,
    pub(super) helper: Helper,
    pub(super) supervisors: Arc<Pool>,
}

impl Setup {
    /// The relative path of the program starts at `dir`.
    pub(super) fn new(
        config: &Config,
        argv: &[OsString],
        dir: &Path,
        place: Arc<Place>,
    ) -> Result<Self, StartError> {
        let (command, args) = argv.split_first().ok_or(StartError::EmptyCommand)?;
        let mut full = vec![program(command, dir, &place)?];
        full.extend_from_slice(args);
        let script = CheckedScript::new(argv, &full[0], place.containers().is_some());
        let script = script.map_err(Error::invalid)?;
        let helper = match &config.helper {
            Some(helper) => helper.clone(),
            None => super::helper::find()?,
        };
        Ok(Self {
            argv: full,
            script,
            env: environment(config, &place),
            place,
            supervisors: Pool::new(helper.clone(), isolation(config)),
            helper,
            workspace: Workspace::new(config)?,
        })
    }

    /// Returns the command with which each attempt starts.
    pub(super) fn command(&self) -> &[OsString] {
        let script = self.script.as_ref();
        script.map_or(&self.argv, |script| &script.argv)
    }

    /// Returns the environment of a command that has this locale, without its secrets and the variables of its job.
    pub(super) fn env_in(&self, locale: &Locale) -> Vec<(OsString, OsString)> {
        if self.place.has_image() {
            return self.env.clone();
        }
        // A later value replaces an earlier one, so `--env` has precedence.
        [locale.under(&self.env).for_command(), self.env.clone()].concat()
    }

    pub(super) fn isolation(&self) -> Isolation {
        isolation(&self.workspace.config)
    }
}

fn isolation(config: &Config) -> Isolation {
    match config.user {
        Some(User { uid, gid, .. }) => Isolation::User { uid, gid },
        None => Isolation::Isolated,
    }
}

/// Returns the environment of the command, without the variables of the job. The command inherits only a few variables, because
/// the others may reveal the agent's secrets.
fn environment(config: &Config, place: &Place) -> Vec<(OsString, OsString)> {
    let of_image = match place {
        Place::Host => &[][..],
        Place::Containers(_) => return config.env.clone(),
        Place::Inside { own, .. } => &own.env,
    };
    let inherited = |name: &str| Some((name.into(), std::env::var_os(name)?));
    let home = match &config.user {
        Some(user) => user.home.as_ref().map(|home| ("HOME".into(), home.into())),
        None => inherited("HOME"),
    };
    // On the host, each job adds its locale.
    let lang = place.has_image().then_some("LANG");
    let names = ["PATH", "TMPDIR"].into_iter().chain(lang);
    let inherited = names.filter_map(inherited);
    // A later value replaces an earlier one.
    inherited
        .chain(home)
        .chain(of_image.iter().cloned())
        .chain(config.env.iter().cloned())
        .collect()
}

/// Returns the program with which each attempt starts.
fn program(command: &OsStr, dir: &Path, place: &Place) -> Result<OsString, StartError> {
    let is_path = command.as_encoded_bytes().contains(&b'/');
    let is_copied = place.has_image() && is_path && Path::new(command).is_relative();
    if place.containers().is_some() && !is_copied {
        return Ok(command.to_owned());
    }
    let path = dir.join(command);
    if is_copied && !path.exists() {
        let detail = format!(
            "{} does not exist; add the script there, or name a program of the image by its absolute path",
            path.display()
        );
        return Err(Error::invalid(detail).into());
    }
    let program = find(if is_path { path.as_os_str() } else { command })?;
    script::check(program.as_os_str()).map_err(|error| {
        let detail = format!("cannot start {}: {error}", program.display());
        Error::new(Code::InvalidArgument, detail)
    })?;
    Ok(if is_copied {
        command.to_owned()
    } else {
        program.into()
    })
}

/// Returns the absolute path of a command, because it runs in another directory than the agent.
pub(super) fn find(command: &OsStr) -> Result<PathBuf, StartError> {
    let path = Path::new(command);
    let is_path = path.components().count() > 1;
    let candidates: Vec<PathBuf> = if is_path {
        vec![path.to_owned()]
    } else {
        let dirs = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&dirs)
            .map(|dir| dir.join(path))
            .collect()
    };
    let mut found = None;
    for candidate in candidates {
        let Ok(meta) = candidate.metadata() else {
            continue;
        };
        if meta.is_file() && meta.permissions().mode() & 0o111 != 0 {
            return std::path::absolute(&candidate)
                .map_err(|_| StartError::NoCommand(command.to_owned()));
        }
        found = found.or(Some(candidate));
    }
    Err(match found {
        Some(path) => StartError::NotExecutable(path),
        None => StartError::NoCommand(command.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_found_before_anything_is_leased_or_the_start_fails() {
        assert!(find(OsStr::new("sh")).unwrap().is_absolute());
        assert!(find(OsStr::new("/bin/sh")).unwrap().is_absolute());
        let gone = find(OsStr::new("no-such-command-anywhere")).unwrap_err();
        assert!(matches!(gone, StartError::NoCommand(_)), "{gone}");
        let gone = find(OsStr::new("/no/such/command")).unwrap_err();
        assert!(matches!(gone, StartError::NoCommand(_)), "{gone}");
        let plain = find(OsStr::new("/etc/passwd")).unwrap_err();
        assert!(matches!(plain, StartError::NotExecutable(_)), "{plain}");
    }
}

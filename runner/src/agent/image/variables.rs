//! Decides which variables a container gets, so that they are the same with each engine.
//!
//! A command has those of its image, of `--env`, of `--secret` and of its job, and `PATH`, `HOME` and `HOSTNAME`. What only one
//! engine adds is removed: it is in no key, and the address of a proxy can contain a password.

use super::Image;
use super::engine::Kind;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

/// The engines refuse a line of 64 KiB in a file of variables.
const LINE_BYTES_MAX: usize = 60_000;

/// Selects the libraries of the driver that NVIDIA's hook mounts. Its own default lacks the video encoder.
const CAPABILITIES: &str = "NVIDIA_DRIVER_CAPABILITIES";
const DEFAULT_CAPABILITIES: &str = "compute,utility,video";

/// What Docker's client adds from `proxies` in its configuration.
const ADDED_BY_DOCKER: [&str; 10] = [
    "ALL_PROXY",
    "FTP_PROXY",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "all_proxy",
    "ftp_proxy",
    "https_proxy",
    "http_proxy",
    "no_proxy",
];
const ADDED_BY_PODMAN: [&str; 2] = ["TERM", "container"];

type Env = [(OsString, OsString)];

/// The variables of one container, apart from those in the [`file()`].
#[derive(Default)]
pub(super) struct Variables {
    /// The options of the engine. All users can read the arguments of a process, so they contain no value.
    pub(super) args: Vec<String>,
    /// The values, which the client takes from its environment.
    pub(super) values: Vec<(OsString, OsString)>,
}

impl Variables {
    /// `configured` has the variables of `--env`. `private` has those that are never in the file.
    pub(super) fn new(
        engine: Kind,
        image: &Image,
        has_gpu: bool,
        configured: &Env,
        private: &Env,
    ) -> Self {
        let mut variables = Self::default();
        let added = added_by(engine);
        for (name, value) in last_values(configured) {
            // The proxies in the configuration of Docker would replace those in the file.
            if line(name, value).is_none() || added.iter().any(|added| name == added) {
                variables.set(name, value);
            }
        }
        for (name, value) in private {
            variables.set(name, value);
        }
        let is_free = |name: &str| !configured.iter().chain(private).any(|(own, _)| own == name);
        if has_gpu && is_free(CAPABILITIES) {
            variables.set(CAPABILITIES, with_video(image.env.get(CAPABILITIES)));
        }
        for name in added.iter().filter(|name| is_free(name)) {
            match (image.env.get(*name), engine) {
                (Some(value), _) => variables.set(name, value),
                // A name that the client's environment lacks removes the variable.
                (None, Kind::Docker) => variables.args.push(format!("--env={name}")),
                (None, _) => variables.args.push(format!("--unsetenv={name}")),
            }
        }
        if engine == Kind::Podman {
            // Podman would add an unknown user to /etc/passwd, and so give it another HOME than Docker and Kubernetes do.
            variables.args.push("--passwd=false".to_owned());
        }
        variables
    }

    fn set(&mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) {
        let name = name.as_ref();
        self.args.push(format!("--env={}", name.to_string_lossy()));
        self.values.push((name.into(), value.as_ref().into()));
    }
}

/// Adds the video encoder to the capabilities of an image. The CUDA images of NVIDIA name some, but not that one.
fn with_video(of_image: Option<&String>) -> String {
    match of_image.filter(|list| !list.is_empty()) {
        None => DEFAULT_CAPABILITIES.to_owned(),
        Some(list) if list.split(',').any(|name| matches!(name, "all" | "video")) => list.clone(),
        Some(list) => format!("{list},video"),
    }
}

/// Returns the variables that an engine adds and can remove.
fn added_by(engine: Kind) -> &'static [&'static str] {
    match engine {
        Kind::Docker => &ADDED_BY_DOCKER,
        Kind::Podman => &ADDED_BY_PODMAN,
        Kind::OldPodman => &[],
    }
}

/// Returns the environment of the worker without its proxies, which the client would pass to the command.
pub(super) fn of_client() -> impl Iterator<Item = (OsString, OsString)> {
    std::env::vars_os().filter(|(name, _)| {
        let name = name.to_ascii_lowercase();
        !name.as_encoded_bytes().ends_with(b"_proxy")
    })
}

/// Returns the content for `--env-file`. There, `PATH` or `HOME` has no effect on the client.
pub(super) fn file(configured: &Env) -> String {
    let variables = last_values(configured).into_iter();
    variables
        .filter_map(|(name, value)| line(name, value))
        .collect()
}

fn last_values(env: &Env) -> BTreeMap<&OsString, &OsString> {
    env.iter().map(|(name, value)| (name, value)).collect()
}

/// Returns the line of a variable in the [`file()`], if it can have one.
fn line(name: &OsStr, value: &OsStr) -> Option<String> {
    let line = format!("{}={}", name.to_str()?, value.to_str()?);
    (line.len() < LINE_BYTES_MAX && !line.contains(['\n', '\r'])).then(|| line + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image_with(name: &str, value: &str) -> Image {
        Image {
            env: BTreeMap::from([(name.to_owned(), value.to_owned())]).into(),
            ..Image::default()
        }
    }

    #[test]
    fn a_gpu_has_its_video_encoder_unless_the_user_decides() {
        let own = [(CAPABILITIES.into(), "all".into())];
        let default = (CAPABILITIES.into(), DEFAULT_CAPABILITIES.into());
        for engine in [Kind::Docker, Kind::Podman, Kind::OldPodman] {
            for (image, has_gpu, configured, expected) in [
                (Image::default(), true, &[][..], true),
                (Image::default(), false, &[], false),
                (Image::default(), true, &own, false),
                (image_with(CAPABILITIES, "compute,utility"), true, &[], true),
                (image_with(CAPABILITIES, "all"), true, &[], false),
            ] {
                let variables = Variables::new(engine, &image, has_gpu, configured, &[]);
                assert_eq!(variables.values.contains(&default), expected);
            }
        }
    }

    #[test]
    fn only_what_podman_adds_is_removed_and_only_if_it_knows_the_options() {
        let args = |engine, image: &Image| Variables::new(engine, image, false, &[], &[]).args;
        assert_eq!(
            args(Kind::Podman, &image_with("TERM", "xterm")),
            ["--env=TERM", "--unsetenv=container", "--passwd=false"]
        );
        assert!(args(Kind::OldPodman, &Image::default()).is_empty());
    }
}

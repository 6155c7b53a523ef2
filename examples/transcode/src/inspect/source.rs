//! Decides which films a leaf may read.

use crate::ffmpeg::Failure;
use anyhow::{Context as _, ensure};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The containers that hold a whole film. Playlists such as HLS and concat would let a film name other files and hosts.
const FORMATS: &str = "mov,matroska,mpegts,mpeg,avi,mxf,flv,ogg,asf,nut,ivf,dv,yuv4mpegpipe";

/// The time after which a web server that sends nothing has failed, in microseconds.
const READ_TIMEOUT_US: &str = "30000000";

/// The characters that are escaped in a URL: all but the separator and the unreserved ones (RFC 3986, section 2.3).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The films of a leaf.
#[derive(Clone, Debug)]
pub(super) enum Films {
    /// The files below this canonical path.
    Directory(PathBuf),
    /// The URLs that start with this text and a slash.
    Prefix(String),
    /// One file or URL, for a leaf in the process of the root.
    One(OsString),
}

/// A film that ffmpeg may open.
#[derive(Debug)]
pub(super) struct Source {
    /// The name for messages. Clients must not learn the location, which can contain a password.
    pub(super) name: String,
    /// An absolute path or a URL.
    pub(super) location: OsString,
    /// For a file, a text that changes with each write.
    pub(super) version: Option<String>,
}

impl Films {
    /// Returns the films below a directory or a URL.
    pub(super) fn below(base: &OsStr) -> anyhow::Result<Self> {
        if let Some(url) = as_url(base) {
            ensure!(!url.contains(['?', '#']), "remove the query from --films");
            return Ok(Self::Prefix(url.trim_end_matches('/').to_owned()));
        }
        let dir = Path::new(base).canonicalize().ok().filter(|it| it.is_dir());
        let wrong = || format!("{} is neither a directory nor an HTTP URL", base.display());
        dir.map(Self::Directory).with_context(wrong)
    }

    /// Returns the film with this name. A forbidden file causes the same error as one that does not exist.
    pub(super) fn find(&self, name: &str) -> Result<Source, Failure> {
        let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains('\\');
        let url = |url: String| Some((url.into(), None));
        let found = match self {
            Self::One(film) => match as_url(film) {
                Some(film) => url(film.to_owned()),
                None => file_below(Path::new("/"), Path::new(film)),
            },
            _ if !name.split('/').all(is_plain) => None,
            Self::Directory(dir) => file_below(dir, &dir.join(name)),
            Self::Prefix(base) => url(format!("{base}/{}", utf8_percent_encode(name, ESCAPED))),
        };
        let (location, version) = found.ok_or_else(|| {
            Failure::unreadable(match self {
                Self::One(_) => format!("there is no file {name}"),
                _ => format!("there is no film {name}; use a name relative to --films of the leaf"),
            })
        })?;
        Ok(Source {
            name: name.to_owned(),
            location,
            version,
        })
    }
}

impl Source {
    /// Adds the film as the input of ffmpeg or ffprobe.
    pub(super) fn add_to(&self, command: &mut Command) {
        let protocols = match self.version {
            Some(_) => "file",
            None => "http,https,tcp,tls",
        };
        command
            .args(["-format_whitelist", FORMATS])
            .args(["-protocol_whitelist", protocols])
            .args(["-rw_timeout", READ_TIMEOUT_US, "-i"])
            .arg(&self.location);
    }
}

/// Returns the name of a film without the password and the query of a URL.
pub(super) fn without_secrets(film: &OsStr) -> String {
    match as_url(film).and_then(|url| url.split('?').next()?.splitn(4, '/').nth(3)) {
        Some(path) => path.to_owned(),
        None => film.to_string_lossy().into_owned(),
    }
}

fn as_url(text: &OsStr) -> Option<&str> {
    let is_url = |text: &&str| text.starts_with("http://") || text.starts_with("https://");
    text.to_str().filter(is_url)
}

/// Returns the location and the version of a regular file, if it is below `dir` after all links are resolved.
fn file_below(dir: &Path, file: &Path) -> Option<(OsString, Option<String>)> {
    let file = file.canonicalize().ok().filter(|it| it.starts_with(dir))?;
    let data = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    let version = format!("{} {}.{}", data.len(), data.ctime(), data.ctime_nsec());
    Some((file.into(), Some(version)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_the_url_prefix() {
        let films = Films::below("http://host/films/".as_ref()).unwrap();
        let found = films.find("a b/%2e%2e/c.mp4?x#y").unwrap();
        let expected = "http://host/films/a%20b/%252e%252e/c.mp4%3Fx%23y";
        assert_eq!(found.location, expected);
        for name in ["", "../a", "a/../../b", "/a", "..\\a", "http://other/a"] {
            assert!(films.find(name).is_err(), "{name}");
        }
        let name = without_secrets("https://me:secret@host/a/b.mp4?key=c/d".as_ref());
        assert_eq!(name, "a/b.mp4");
    }
}

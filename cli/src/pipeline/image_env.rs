//! The file with the variables of an image. In a pod, the worker's own variables also have its secrets, so an init container
//! without them writes this file.

use crate::errors::{Failure, Outcome};
use crate::parse;
use std::ffi::{OsStr, OsString};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// More than the kernel passes to a program by default.
const BYTES_MAX: u64 = 4 << 20;

/// Writes the variables of this process.
#[cfg(feature = "kubernetes")]
pub(crate) fn write(path: &Path) -> Outcome {
    let entries = std::env::vars_os()
        .flat_map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes(), b"\0"].concat());
    std::fs::write(path, Vec::from_iter(entries)).map_err(|error| Failure::file(path, error))
}

pub(crate) fn read(path: &Path) -> Outcome<Vec<(OsString, OsString)>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| Failure::file(path, error))?;
    let entries = bytes.split_inclusive(|byte| *byte == 0).map(|entry| {
        let entry = entry.strip_suffix(b"\0").filter(|it| it.contains(&b'='))?;
        parse::variable(OsStr::from_bytes(entry))
    });
    Option::from_iter(entries).ok_or_else(|| {
        Failure::file(
            path,
            "each entry must be NAME=VALUE and end with NUL; write the file with `env -0`",
        )
    })
}

//! Copies a script into the directory of an attempt. A link would let a job that writes to the same path destroy the user's file.

use super::{Lookup, Script};
use quorate_core::text::shell_word;
use std::fs::{File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// The first bytes of a program in ELF, and in Mach-O for one or several processors.
const NATIVE: [&[u8]; 3] = [b"\x7fELF", b"\xcf\xfa\xed\xfe", b"\xca\xfe\xba\xbe"];

impl Script {
    /// On the host, a native program is replaced by a script that starts it, because it can be large, and may look for files next to
    /// itself. A directory of packages is too large to copy, and becomes a link.
    pub(in crate::agent) fn copy_to(&self, to: &Path) -> io::Result<()> {
        if self.lookup == Lookup::Copied {
            std::fs::copy(&self.path, to)?;
            return std::fs::set_permissions(to, Permissions::from_mode(0o755));
        }
        if self.path.is_dir() {
            return std::os::unix::fs::symlink(&self.path, to);
        }
        let is_library = self.word.split('.').any(|it| matches!(it, "so" | "dylib"));
        let path = std::path::absolute(&self.path)?;
        let Some(program) = path.to_str().filter(|_| is_native(&path) && !is_library) else {
            return std::fs::copy(&path, to).map(drop);
        };
        let quoted = shell_word(program);
        std::fs::write(to, format!("#!/bin/sh\nexec {quoted} \"$@\"\n"))?;
        std::fs::set_permissions(to, Permissions::from_mode(0o755))
    }
}

/// Whether a file is a compiled program or library.
pub(super) fn is_native(path: &Path) -> bool {
    let mut start = [0; 4];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && NATIVE.contains(&&start[..])
}

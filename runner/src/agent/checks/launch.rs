//! Chooses the shell of a script. On a host, that happens once. In an image, it happens within each container.

use super::rewrite::Check;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};

/// Runs in `sh`, and puts the shell of `shell` and its options before the arguments. Bash gets the `echo` of `sh`, expands no
/// braces, and reads neither `BASH_ENV` nor another startup file.
const CHOOSE: &str = concat!(
    r#"if [ -z "${BASH_VERSION-}" ] && command -v bash > /dev/null; then "#,
    r#"case $(echo '\t') in ?) set -- -O xpg_echo "$@";; esac; "#,
    r#"set -- "$(command -v bash)" --norc -p +B "$@"; "#,
    r#"else set -- "$0" "$@"; REQUIRE fi; "#,
);
/// Exit code 65 says that no attempt can succeed.
const REQUIRE_PIPEFAIL: &str = concat!(
    "command set -o pipefail 2> /dev/null || { echo 'the script tests the exit code of a pipe, which this sh cannot check; ",
    "install bash, or write the output of each command to a file' >&2; exit 65; };",
);

/// Without `pipefail`, a check must end the script after a failure before a `|`.
const PIPEFAIL: &str = "command set -o pipefail 2> /dev/null || _quorate_no_pipefail=1; ";
/// Applies to the bash that [`CHOOSE`] starts. Dash and BusyBox sort the names of `*` and print numbers in the same way in each
/// locale. The variable is not exported.
const LIKE_SH: &str = concat!(
    r#"case $- in *p*) shopt -s expand_aliases; LC_ALL=${LC_ALL-C}; UNSET"#,
    "shopt -s inherit_errexit 2> /dev/null || :;; esac; ",
);

/// Bash replaces what a script assigns to these variables, until they are unset.
const COMPUTED: [&str; 3] = ["GROUPS", "RANDOM", "SECONDS"];

/// The field from which a command comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Shell,
    Bash,
}

/// The shell that the stored command of a script names.
pub(super) struct Launch<'a> {
    pub(super) field: Field,
    /// The program. It stays the `$0` of the script.
    pub(super) program: &'a OsStr,
    pub(super) is_in_container: bool,
}

impl Launch<'_> {
    /// Returns the command that runs a script with these checks.
    ///
    /// # Errors
    /// Returns the reason if no shell of this host can.
    pub(super) fn command(&self, script: &str, checks: &[Check]) -> Result<Vec<OsString>, String> {
        let program = self.program.to_owned();
        if self.field == Field::Bash {
            let arguments = ["-euo", "pipefail", "-c", script].map(OsString::from);
            return Ok([program].into_iter().chain(arguments).collect());
        }
        let needs_pipefail = checks.iter().any(Check::needs_pipefail);
        let require = if needs_pipefail { REQUIRE_PIPEFAIL } else { "" };
        let choose = CHOOSE.replace("REQUIRE", require);
        let mut argv = if self.is_in_container {
            let start = choose + r#"exec "$@""#;
            vec![program.clone(), "-c".into(), start.into(), program.clone()]
        } else {
            self.choose_now(&choose)?
        };
        let assigned = COMPUTED
            .iter()
            .filter(|name| script.contains(&format!("{name}=")));
        let unset: String = assigned.map(|name| format!("unset {name}; ")).collect();
        let like_sh = LIKE_SH.replace("UNSET", &unset);
        let script = format!("{PIPEFAIL}{like_sh}{script}");
        argv.extend(["-eu".into(), "-c".into(), script.into(), program]);
        Ok(argv)
    }

    fn choose_now(&self, choose: &str) -> Result<Vec<OsString>, String> {
        let mut command = Command::new(self.program);
        command
            .arg("-c")
            .arg(format!(r#"{choose} printf '%s\0' "$@""#));
        command.arg(self.program).stdin(Stdio::null()).env_clear();
        // A job has another working directory.
        let path = std::env::var_os("PATH").unwrap_or_default();
        let dirs = std::env::split_paths(&path).filter(|dir| dir.is_absolute());
        command.env("PATH", std::env::join_paths(dirs).unwrap_or_default());
        let output = command.output();
        let output = output.map_err(|error| format!("cannot start sh: {error}"))?;
        match output.stdout.strip_suffix(b"\0") {
            Some(words) => {
                let words = words.split(|byte| *byte == 0);
                Ok(words.map(|word| OsStr::from_bytes(word).into()).collect())
            }
            None => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        }
    }
}

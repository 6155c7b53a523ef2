//! The parts of an error that programs read: a [`Reason`] to match, and [`Hint`]s that say what to do.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::text::shell_word;
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! reasons {
    ($($(#[$doc:meta])* $variant:ident $name:literal;)*) => {
        /// The cause of an error, where its code has several causes that need different reactions. Later versions can add
        /// reasons, also to errors that have none today.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Reason { $($(#[$doc])* $variant,)* }

        impl Reason {
            /// All reasons, for tables in the documentation and for tests.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name of the reason, as it appears in the member `reason` of REST and gRPC errors.
            pub const fn as_str(self) -> &'static str { match self { $(Self::$variant => $name,)* } }
        }
    };
}

reasons! {
    /// A run cannot be completed, because only dead jobs are left. Only `quorate-runner` reports it.
    DeadJobs "dead_jobs";
    /// A leaf may have executed the request, but its fan-out counts as idempotent, by its definition or by default.
    Idempotent "idempotent";
    /// Another process has the directory of a local state open. Only `quorate-runner` reports it.
    InUse "in_use";
    /// A run has files, but its client has no blob store. Only `quorate-runner` reports it.
    NoBlobStore "no_blob_store";
    /// The server has no such route or method, because it is older than the client, or belongs to another pattern.
    NoSuchRoute "no_such_route";
    /// The store of an election has not responded in time.
    StoreSilent "store_silent";
    /// The workers of a stage do not know the command that the pipeline has for it.
    UnknownCommand "unknown_command";
}

impl Reason {
    /// Returns the reason with this name, if this version knows it.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|reason| reason.as_str() == name)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One piece of advice. It is a sentence, which can name a command, a setting or a page of the manual.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = ErrorHint))]
#[non_exhaustive]
pub struct Hint {
    /// The whole advice, which includes the command, the setting or the page.
    pub text: String,
    /// The arguments of the program `quorate`, if the advice is a command. An argument in capitals is a placeholder.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
    /// Whether the command must run against the cluster that has reported the error. Its arguments do not select that cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub on_cluster: bool,
    /// The name of a setting, such as `servers_token_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
    /// The path of a page of the manual, such as `docs/backup.md`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}

impl Hint {
    /// Creates advice that names no command, setting or page.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }

    /// Creates the advice to run `quorate` with these arguments against the selected cluster. `before` and `after` are the words
    /// around the command, and may be empty.
    ///
    /// ```
    /// # use quorate_core::error::Hint;
    /// let hint = Hint::command("promote it when", ["cluster", "status"], "shows it as ready");
    /// assert_eq!(hint.text, "promote it when `quorate cluster status` shows it as ready");
    /// ```
    pub fn command(
        before: &str,
        arguments: impl IntoIterator<Item = impl Into<String>>,
        after: &str,
    ) -> Self {
        let command: Vec<String> = arguments.into_iter().map(Into::into).collect();
        Self {
            text: sentence(before, &command_line(&command), after),
            command,
            on_cluster: true,
            ..Self::default()
        }
    }

    /// Creates the advice to change a setting. The text names its variable, such as `QUORATE_BLOBS` for `blobs`.
    pub fn setting(before: &str, name: &str, after: &str) -> Self {
        Self {
            text: sentence(before, &variable(name), after),
            setting: Some(name.to_owned()),
            ..Self::default()
        }
    }

    /// Creates the advice to read a page of the manual.
    pub fn page(before: &str, path: &str, after: &str) -> Self {
        Self {
            text: sentence(before, path, after),
            page: Some(path.to_owned()),
            ..Self::default()
        }
    }

    /// Marks a command that is complete, because it needs no cluster or selects one with its own arguments.
    #[must_use]
    pub fn verbatim(mut self) -> Self {
        self.on_cluster = false;
        self
    }

    /// Returns the same advice with other arguments of its command.
    #[doc(hidden)]
    #[must_use]
    pub fn with_command(&self, command: Vec<String>) -> Self {
        let text = self
            .text
            .replacen(&command_line(&self.command), &command_line(&command), 1);
        Self {
            text,
            command,
            ..self.clone()
        }
    }

    /// Returns the text, with other words for its setting.
    #[doc(hidden)]
    pub fn with_setting_as(&self, words: &str) -> String {
        match &self.setting {
            Some(name) => self.text.replacen(&variable(name), words, 1),
            None => self.text.clone(),
        }
    }
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Returns a command in backticks, as a shell needs it.
fn command_line(arguments: &[String]) -> String {
    let words: Vec<String> = arguments.iter().map(|word| shell_word(word)).collect();
    format!("`quorate {}`", words.join(" "))
}

fn variable(setting: &str) -> String {
    format!("QUORATE_{}", setting.to_uppercase())
}

/// Joins the parts with spaces, except before punctuation.
fn sentence(before: &str, subject: &str, after: &str) -> String {
    let mut text = before.to_owned();
    if !before.is_empty() {
        text.push(' ');
    }
    text.push_str(subject);
    if !after.is_empty() && !after.starts_with([',', ';', '.', ':']) {
        text.push(' ');
    }
    text + after
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_hint_contains_its_subject() {
        for (hint, text) in [
            (
                Hint::command("", ["pipeline", "work", "Ada's films.toml"], ", or wait"),
                r#"`quorate pipeline work "Ada's films.toml"`, or wait"#,
            ),
            (
                Hint::setting("set", "blobs", "first"),
                "set QUORATE_BLOBS first",
            ),
            (
                Hint::page("see", "docs/backup.md", ""),
                "see docs/backup.md",
            ),
        ] {
            assert_eq!(hint.text, text);
        }
    }
}

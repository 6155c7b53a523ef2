//! What the help of a command shows, as data.

use super::setting_of;
use crate::runtime::settings::{Pattern, Topic};
use clap::Arg;

/// A heading, and the names of the flags or subcommands below it.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The heading, without a colon.
    pub heading: &'static str,
    /// The names in their order. Those of flags have no dashes in front.
    pub names: &'static [&'static str],
}

/// The choices for the help of a command, and of those of its subcommands that have no page.
///
/// A page shows the flags that a command defines itself, unless it omits them. It shows only the settings that it asks for.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The words after the name of the program. The last one can be a positional argument, as in `serve work-queue`.
    pub command: String,
    /// The topics whose settings are shown.
    pub topics: Vec<Topic>,
    /// Further settings that are shown, by the names of their flags.
    pub settings: Vec<&'static str>,
    /// The flags that are not shown.
    pub omitted: Vec<&'static str>,
    /// The headings of flags. Other flags keep the heading of their definition.
    pub sections: Vec<Section>,
    /// The headings of subcommands. If there are any, they must cover all subcommands.
    pub groups: Vec<Section>,
    /// The pattern whose default addresses are shown.
    pub pattern: Option<Pattern>,
}

impl Page {
    /// Returns a page without settings. The command of the first page of a program is empty.
    pub fn new(command: impl Into<String>) -> Self {
        Self {
            command: command.into(),
            ..Self::default()
        }
    }

    /// Shows the settings of these topics.
    pub fn topics(mut self, topics: &[Topic]) -> Self {
        self.topics.extend(topics);
        self
    }

    /// Shows these settings.
    pub fn settings(mut self, flags: &[&'static str]) -> Self {
        self.settings.extend(flags);
        self
    }

    /// Leaves these flags out.
    pub fn omit(mut self, flags: &[&'static str]) -> Self {
        self.omitted.extend(flags);
        self
    }

    /// Lists these flags under a heading. Without flags, it only sets the position of a heading from the command's definition.
    pub fn section(mut self, heading: &'static str, names: &'static [&'static str]) -> Self {
        self.sections.push(Section { heading, names });
        self
    }

    /// Lists these subcommands under a heading.
    pub fn group(mut self, heading: &'static str, names: &'static [&'static str]) -> Self {
        self.groups.push(Section { heading, names });
        self
    }

    /// Shows the default addresses of a pattern.
    pub fn defaults_of(mut self, pattern: Pattern) -> Self {
        self.pattern = Some(pattern);
        self
    }

    /// Shows the settings that the server of a pattern reads.
    pub fn server_of(self, pattern: Pattern) -> Self {
        use Topic::*;
        let page = self.topics(&[Process, Listeners, Access, Dashboard, Logs, Metrics]);
        let replica = [Replicas, Data, Backups, Store, PeerTls];
        match pattern {
            Pattern::LeaderElection => page.topics(&replica),
            Pattern::WorkQueue => page.topics(&replica).topics(&[QueueStore, Files]),
            Pattern::ScatterGather => page.topics(&[Root]),
            Pattern::Adapter => page,
        }
    }

    /// Shows the settings that the sidecar of a pattern reads.
    pub fn sidecar_of(self, pattern: Pattern) -> Self {
        use Topic::*;
        let page = self.topics(&[Process, Listeners, Access, Logs, Metrics]);
        match pattern {
            Pattern::LeaderElection => {
                page.topics(&[Connection, ClientTls, Dashboard, Store, Candidate])
            }
            Pattern::WorkQueue => page.topics(&[Connection, ClientTls, Dashboard, Files]),
            Pattern::ScatterGather => page.topics(&[Gate]),
            Pattern::Adapter => page,
        }
    }

    /// Shows the settings with which a health check finds its container.
    pub fn healthcheck(self) -> Self {
        self.settings(&["config", "ops-listen"])
    }

    /// Returns the page with the longest command with which `words` begin.
    pub fn select(pages: Vec<Self>, words: &[&str]) -> Self {
        let applies = |page: &Self| {
            let command: Vec<&str> = page.command.split_whitespace().collect();
            words.starts_with(&command)
        };
        let candidates = pages.into_iter().filter(applies);
        let closest = candidates.max_by_key(|page| page.command.len());
        let mut page = closest.unwrap_or_default();
        if page.command != words.join(" ") {
            // A subcommand does not inherit the groups of its parent.
            page.groups.clear();
        }
        page
    }

    /// Whether this page shows an argument of its command.
    pub fn shows(&self, argument: &Arg) -> bool {
        let name = argument.get_long().unwrap_or_default();
        if argument.is_hide_set() || self.omitted.contains(&name) {
            return false;
        }
        match setting_of(argument) {
            Some(setting) => self.topics.contains(&setting.topic) || self.settings.contains(&name),
            None => true,
        }
    }
}

//! Command-line flags for the settings, generated from the table.
//!
//! A clap command flattens [`ServeFlags`], [`WorkFlags`] or [`ClientFlags`] and passes the values to
//! [`Settings::load`](super::Settings::load). The values remain text until then, so that flags and variables cause the
//! same error messages.

use super::table::{ADAPT, CLIENT, DEFINITIONS, Definition, SERVE, WORK};
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::collections::BTreeMap;

/// The values of the given flags, by the names of their settings.
pub type FlagValues = BTreeMap<&'static str, String>;

/// The flags of `serve`, `sidecar` and `dev`.
pub type ServeFlags = Flags<SERVE>;
/// The flags of `run`.
pub type RunFlags = Flags<{ SERVE | ADAPT }>;
/// The flags of `adapt`.
pub type AdaptFlags = Flags<ADAPT>;
/// The flags of `work`.
pub type WorkFlags = Flags<WORK>;
/// The flags of commands that connect to a server.
pub type ClientFlags = Flags<CLIENT>;

/// The flags of the roles in `ROLES`, for `#[command(flatten)]`.
#[derive(Clone, Debug)]
pub struct Flags<const ROLES: u8> {
    /// The values of the given flags.
    pub values: FlagValues,
}

impl<const ROLES: u8> Flags<ROLES> {
    fn rows() -> impl Iterator<Item = &'static Definition> {
        DEFINITIONS.iter().filter(|row| row.roles & ROLES != 0)
    }
}

impl<const ROLES: u8> clap::FromArgMatches for Flags<ROLES> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |row: &'static Definition| {
            let text = matches.try_get_one::<String>(row.name).ok()??;
            Some((row.name, text.clone()))
        };
        let values = Self::rows().filter_map(given).collect();
        Ok(Self { values })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.values.extend(Self::from_arg_matches(matches)?.values);
        Ok(())
    }
}

impl<const ROLES: u8> clap::Args for Flags<ROLES> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::rows().map(flag))
    }
    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn flag(row: &'static Definition) -> Arg {
    let arg = Arg::new(row.name)
        .long(row.flag())
        .value_name(row.value_name)
        .help(row.help(None))
        .help_heading(row.topic.heading())
        // The flags can also follow a subcommand.
        .global(true)
        .action(ArgAction::Set);
    if row.switch {
        arg.num_args(0..=1)
            .require_equals(true)
            .default_missing_value("1")
    } else {
        arg
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        flags: ServeFlags,
    }

    #[test]
    fn flags_come_from_the_table() {
        let line =
            Line::try_parse_from(["x", "--listen", "127.0.0.1:1", "--insecure-peers"]).unwrap();
        let given = [
            ("insecure_peers", "1".to_owned()),
            ("listen", "127.0.0.1:1".to_owned()),
        ];
        assert_eq!(line.flags.values, BTreeMap::from(given));
        assert!(Line::try_parse_from(["x", "--lisen", "127.0.0.1:1"]).is_err());
    }

    #[test]
    fn a_role_shows_only_its_own_rows() {
        let client = <ClientFlags as clap::Args>::augment_args(Command::new("x"));
        let has = |flag: &str| {
            client
                .get_arguments()
                .any(|arg| arg.get_long() == Some(flag))
        };
        assert!(has("servers") && has("config"));
        assert!(!has("peers") && !has("tls-cert"));
    }
}

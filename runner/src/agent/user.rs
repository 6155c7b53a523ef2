//! The user as whom commands run, instead of the user of the agent.

use std::path::PathBuf;
use std::str::FromStr;

/// A user of this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user ID.
    pub uid: u32,
    /// The group ID.
    pub gid: u32,
    /// The home directory, if the user has an account.
    pub home: Option<PathBuf>,
}

impl User {
    /// Whether this process can start and kill commands of other users, and exchange files with them.
    pub(crate) fn is_permitted() -> bool {
        quorate_core::system::can_act_for_other_users()
    }

    fn find(text: &str, accounts: &str) -> Option<Self> {
        let (user, group) = match text.split_once(':') {
            Some((user, group)) => (user, Some(group)),
            None => (text, None),
        };
        // NAME:PASSWORD:UID:GID:COMMENT:HOME:SHELL
        let mut accounts = accounts.lines().map(|line| line.split(':').collect());
        let account = accounts.find(|fields: &Vec<&str>| {
            fields.len() == 7 && (fields[0] == user || fields[2] == user)
        });
        let uid = account.as_ref().map_or(user, |fields| fields[2]);
        let gid = group.or(account.as_ref().map(|fields| fields[3]))?;
        Some(Self {
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
            home: account.map(|fields| PathBuf::from(fields[5])),
        })
    }
}

/// Parses the name or ID of an account, or `UID:GID`.
impl FromStr for User {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        Self::find(text, &accounts)
            .ok_or_else(|| "there is no such user in /etc/passwd; write it as UID:GID".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_an_account_or_two_numbers() {
        let accounts = "root:x:0:0:root:/root:/bin/sh\nada:x:7:8:Ada,,:/home/ada:/bin/sh\n";
        let user = |uid, gid, home: Option<&str>| {
            let home = home.map(PathBuf::from);
            Some(User { uid, gid, home })
        };
        let home = Some("/home/ada");
        for (text, found) in [
            ("ada", user(7, 8, home)),
            ("7", user(7, 8, home)),
            ("7:9", user(7, 9, home)),
            ("5:6", user(5, 6, None)),
            ("5", None),
            ("bob", None),
            ("bob:6", None),
            ("", None),
            (":", None),
        ] {
            assert_eq!(User::find(text, accounts), found, "{text}");
        }
    }
}

//! The variables of `--secret`. A token changes often and changes no result, so it is in no key. The code that computes keys reads
//! only [`Config::env`](super::Config::env), and never sees these values. They are masked, and so are the passwords in that.

mod mask;
mod passwords;
mod reader;

pub(super) use mask::Mask;
pub(super) use reader::Masked;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fmt;

/// Variables for commands that are in no key, and whose values are masked in logs. `Debug` shows only their names.
#[derive(Clone, Default)]
pub struct Secrets(BTreeMap<OsString, OsString>);

/// A secret that no command can receive. It holds the name, and never the value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The name is followed by `=` and a value.
    #[error(
        "the name of the secret {0} is followed by a value, which other users can read in a command line; set the variable, \
         and pass only its name"
    )]
    ValueInName(String),
    /// The name is empty, or the name or the value has a NUL byte.
    #[error("the secret {0:?} cannot be a variable; give it a name, and a value without NUL bytes")]
    Invalid(String),
    /// This process has no variable of that name.
    #[error("the secret {0} is not set; export that variable first")]
    Unset(String),
    /// The value has nothing but white space, which usually means that a lookup of it has failed.
    #[error("the secret {0} is empty; give it a value, or leave it out")]
    Empty(String),
}

impl Secrets {
    /// Takes the values of these variables from the environment of this process.
    ///
    /// # Errors
    /// A name is invalid, or its variable is unset or empty.
    pub fn from_environment(names: &[OsString]) -> Result<Self, SecretError> {
        let mut secrets = Self::default();
        for name in names {
            check_name(name)?;
            let value = std::env::var_os(name).ok_or_else(|| SecretError::Unset(text(name)))?;
            secrets.insert(name.clone(), value);
        }
        secrets.check()?;
        Ok(secrets)
    }

    pub(crate) fn insert(&mut self, name: OsString, value: OsString) {
        self.0.insert(name, value);
    }

    /// Fails if a name is invalid, or a value is empty.
    pub(crate) fn check(&self) -> Result<(), SecretError> {
        for (name, value) in &self.0 {
            check_name(name)?;
            let value = value.as_encoded_bytes();
            if value.contains(&0) {
                return Err(SecretError::Invalid(text(name)));
            }
            if value.trim_ascii().is_empty() {
                return Err(SecretError::Empty(text(name)));
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, name: &OsStr) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the names and values, for the environment of a command.
    pub fn variables(&self) -> Vec<(OsString, OsString)> {
        self.0.clone().into_iter().collect()
    }

    /// Returns the mask for these values, and for the passwords in the variables `env`.
    pub(super) fn mask(&self, env: &[(OsString, OsString)]) -> Mask {
        let of_variable = |(name, value): &(OsString, OsString)| {
            passwords::of_variable(&text(name), &text(value))
        };
        let passwords: Vec<String> = env.iter().flat_map(of_variable).collect();
        let values = self.0.values().map(|value| value.as_encoded_bytes());
        Mask::new(values.chain(passwords.iter().map(String::as_bytes)))
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.0.keys()).finish()
    }
}

fn check_name(name: &OsStr) -> Result<(), SecretError> {
    let name = text(name);
    if let Some((name, _value)) = name.split_once('=') {
        return Err(SecretError::ValueInName(name.to_owned()));
    }
    if name.is_empty() || name.contains('\0') {
        return Err(SecretError::Invalid(name));
    }
    Ok(())
}

fn text(name: &OsStr) -> String {
    name.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Secrets {
        let mut secrets = Secrets::default();
        secrets.insert(name.into(), value.into());
        secrets
    }

    #[test]
    fn a_secret_needs_a_name_and_a_value() {
        for (name, value, expected) in [
            ("A", "b", Ok(())),
            ("A", " \n", Err(SecretError::Empty("A".into()))),
            ("A", "b\0", Err(SecretError::Invalid("A".into()))),
            ("", "b", Err(SecretError::Invalid(String::new()))),
            ("A=b", "b", Err(SecretError::ValueInName("A".into()))),
        ] {
            assert_eq!(one(name, value).check(), expected);
        }
    }

    #[test]
    fn debug_output_has_no_value() {
        let secrets = one("TOKEN", "hunter2");
        assert_eq!(format!("{secrets:?}"), r#"{"TOKEN"}"#);
        assert_eq!(format!("{:?}", secrets.mask(&[])), "Mask { .. }");
    }
}

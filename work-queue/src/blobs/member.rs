//! The names of the files of a directory that is the input of a job.
//!
//! A server passes on only an upload that is named after its hash, and the cleanup keeps files by the random part of their names.
//! So each file is stored as `submitted/SHA256/RANDOM/content`, and all files of a directory have the same random part. A reference
//! has `directory/TIME/PATH` in place of `content`. The list of the files is stored and named in the same way.

use super::{OWN, is_plain};
use std::fmt;

const DIRECTORY: &str = "directory";

/// The reference to a file of a directory, or to the list of its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberName<'a> {
    /// The ID of the cluster.
    pub cluster: &'a str,
    /// The hash of the stored content.
    pub sha256: &'a str,
    /// The part that all files of the directory have in common.
    pub random: &'a str,
    /// `TIME/PATH`, or the name of the list.
    pub rest: &'a str,
}

impl<'a> MemberName<'a> {
    /// Returns `None` for any other name.
    pub fn parse(name: &'a str) -> Option<Self> {
        let parts: Vec<&str> = name.strip_prefix(OWN)?.splitn(6, '/').collect();
        let [cluster, "submitted", sha256, random, DIRECTORY, rest] = parts[..] else {
            return None;
        };
        is_plain(name).then_some(Self {
            cluster,
            sha256,
            random,
            rest,
        })
    }

    /// Returns the modification time of a file as the text of a label, and its path in the directory. The list has neither.
    pub fn time_and_path(&self) -> Option<(&'a str, &'a str)> {
        self.rest.split_once('/')
    }

    /// Returns the name under which the store has the content.
    pub(crate) fn stored(&self) -> String {
        format!("{}/content", self.folder())
    }

    fn folder(&self) -> String {
        format!(
            "{OWN}{}/submitted/{}/{}",
            self.cluster, self.sha256, self.random
        )
    }
}

impl fmt::Display for MemberName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{DIRECTORY}/{}", self.folder(), self.rest)
    }
}

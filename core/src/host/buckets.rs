//! The URLs of buckets, and their variables. The bucket of a context has its own, and all others use the environment.

use std::collections::BTreeMap;
use std::sync::OnceLock;

static OF_PROCESS: OnceLock<ContextBucket> = OnceLock::new();

/// The bucket of a context. It has no `Debug`, because its variables can be secrets.
#[derive(Clone)]
pub struct ContextBucket {
    /// A URL in the bucket.
    pub url: String,
    /// They replace the whole environment.
    pub variables: BTreeMap<String, String>,
}

impl ContextBucket {
    /// Makes this the bucket of [`variable`], unless the process already has one.
    pub fn select(&self) {
        OF_PROCESS.get_or_init(|| self.clone());
    }
}

/// Whether a text is the URL of a bucket of S3, Google Cloud Storage or Azure.
pub fn is_url(text: &str) -> bool {
    matches!(text.split_once("://"), Some(("s3" | "gs" | "az", _)))
}

/// Returns a variable for the bucket at `url`, given the context that this process has selected.
pub fn variable(url: &str, name: &str) -> Option<String> {
    variable_in(OF_PROCESS.get(), url, name)
}

/// Like [`variable`], for any context.
pub fn variable_in(context: Option<&ContextBucket>, url: &str, name: &str) -> Option<String> {
    match context.filter(|it| bucket_of(&it.url) == bucket_of(url)) {
        Some(bucket) => bucket.variables.get(name).cloned(),
        None => std::env::var(name).ok(),
    }
}

/// Returns the scheme and the name of the bucket.
fn bucket_of(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.trim().split_once("://")?;
    Some((scheme, rest.split('/').next()?))
}

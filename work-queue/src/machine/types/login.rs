//! Keeps the login in the URL of a stage out of the cluster. Only a worker needs it, and has it in its own file.

use super::pipeline::{PipelineSpec, Stage};
use super::query::Answer;

/// Stands for the login in a definition that an earlier version has stored.
const MASK: &str = "***@";

/// Returns a URL with this text in the place of `USER:PASSWORD@`, or `None` if it has no login.
fn replace_login(url: &str, replacement: &str) -> Option<String> {
    let start = url.find("://").map_or(0, |at| at + "://".len());
    let (scheme, rest) = url.split_at(start);
    let authority = rest.split(['/', '?', '#']).next()?;
    // A password with an unescaped slash ends the authority early, and then takes the place of the port.
    let host = authority.rsplit(['@', ']']).next()?;
    let is_cut = host
        .split_once(':')
        .is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let end = if is_cut { rest } else { authority }.rfind('@')?;
    Some(format!("{scheme}{replacement}{}", &rest[end + 1..]))
}

/// Returns a text in which the login of each URL is masked.
#[cfg(feature = "pipeline-files")]
pub(crate) fn mask_logins(text: &str) -> String {
    let mask = |word: &str| {
        let masked = word.contains("://").then(|| replace_login(word, MASK));
        masked.flatten().unwrap_or_else(|| word.to_owned())
    };
    text.split_inclusive([' ', '\n']).map(mask).collect()
}

impl Stage {
    /// Whether its URL has a login, which can be masked.
    #[doc(hidden)]
    pub fn has_login(&self) -> bool {
        self.url_with_login("").is_some()
    }

    /// Returns the stage as the cluster stores it. Compare a stage of a file with a stored one in this form.
    #[doc(hidden)]
    #[must_use]
    pub fn without_login(&self) -> Self {
        let mut stage = self.clone();
        stage.replace_login("");
        stage
    }

    fn url_with_login(&self, replacement: &str) -> Option<String> {
        replace_login(self.http.as_ref()?, replacement)
    }

    fn replace_login(&mut self, replacement: &str) {
        if let Some(url) = self.url_with_login(replacement) {
            self.http = Some(url);
        }
    }
}

impl PipelineSpec {
    /// Returns the definition with each stage [without its login](Stage::without_login).
    #[doc(hidden)]
    #[must_use]
    pub fn without_logins(&self) -> Self {
        let mut spec = self.clone();
        for stage in &mut spec.stages {
            stage.replace_login("");
        }
        spec
    }
}

impl Answer {
    /// Masks the logins in the definitions that an earlier version has stored.
    pub(crate) fn mask_logins(&mut self) {
        let views = match self {
            Self::Pipeline(view) => std::slice::from_mut(&mut **view),
            Self::Pipelines(views, _) => views.as_mut_slice(),
            _ => return,
        };
        for stage in views.iter_mut().flat_map(|view| &mut view.spec.stages) {
            stage.replace_login(MASK);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_login_of_a_url_is_removed() {
        for (url, expected) in [
            ("http://app:pw@host/jobs", Some("http://host/jobs")),
            ("https://token@host:1", Some("https://host:1")),
            ("http://app:p@w@[::1]:8/a@b", Some("http://[::1]:8/a@b")),
            ("http://app:p/w@host/", Some("http://host/")),
            ("http://***@host/", Some("http://host/")),
            ("app:pw@host", Some("host")),
            ("http://host:80/a@b?c=d@e", None),
            ("http://[::1]/a@b", None),
        ] {
            assert_eq!(replace_login(url, "").as_deref(), expected, "{url}");
        }
    }

    #[cfg(feature = "pipeline-files")]
    #[test]
    fn the_error_of_a_parser_quotes_no_password() {
        for read in [
            PipelineSpec::from_toml("[[stages]]\nname = 'a'\nhtp = 'http://app:word@host/'"),
            PipelineSpec::from_yaml("stages:\n- name: a\n  http: http://app:word@host/\n  x: 1"),
        ] {
            let error = read.unwrap_err().detail;
            assert!(!error.contains("word"), "{error}");
        }
    }
}

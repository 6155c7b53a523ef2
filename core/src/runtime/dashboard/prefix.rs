//! The path below which a proxy serves the dashboard. The proxy removes it from each request, and names it in `X-Forwarded-Prefix`.
//!
//! Routes and templates know only the paths below `/ui`. The prefix is added to finished pages and redirections.

use crate::text::list_items;
use http::HeaderMap;

/// The limit on the length of a prefix, which each link repeats.
const BYTES_MAX: usize = 256;

/// The beginnings of the attributes that contain an address. Text from users cannot contain them, because templates escape quotes.
const ATTRIBUTES: [&str; 3] = [" href=\"", " src=\"", " action=\""];

/// A path such as `/a/b`, or an empty one. It cannot name another host, and needs no escaping in HTML, a header or a cookie.
#[derive(Clone, Debug, Default)]
pub struct Prefix(String);

impl Prefix {
    /// Returns the prefix of a request, or `None` if it is not a plain path. Each proxy of a chain appends its part to the list.
    pub fn of(headers: &HeaderMap) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:@".contains(&byte);
        let is_segment =
            |text: &str| !matches!(text, "" | "." | "..") && text.bytes().all(is_plain);
        let mut prefix = String::new();
        for line in headers.get_all("x-forwarded-prefix") {
            for part in list_items(line.to_str().ok()?) {
                prefix.push_str(part.starts_with('/').then(|| part.trim_end_matches('/'))?);
            }
        }
        let is_valid = prefix.len() <= BYTES_MAX && prefix.split('/').skip(1).all(is_segment);
        is_valid.then_some(Self(prefix))
    }

    /// Returns the path by which a browser reaches a path of this server.
    pub fn path(&self, path: &str) -> String {
        format!("{}{path}", self.0)
    }

    /// Adds the prefix to the addresses in a page that belong to the dashboard.
    pub fn page(&self, page: String) -> String {
        if self.0.is_empty() {
            return page;
        }
        let root = self.path("/ui");
        ATTRIBUTES.iter().fold(page, |page, attribute| {
            page.replace(&format!("{attribute}/ui"), &format!("{attribute}{root}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(lines: &[&str]) -> Option<Prefix> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-prefix", line.parse().unwrap());
        }
        Prefix::of(&headers)
    }

    #[test]
    fn the_parts_of_all_proxies_are_joined() {
        for (lines, expected) in [
            (&[][..], "/ui"),
            (&["/"], "/ui"),
            (&["/jobs/"], "/jobs/ui"),
            (&["/a/, /b", "/queue:7072"], "/a/b/queue:7072/ui"),
        ] {
            assert_eq!(prefix(lines).unwrap().path("/ui"), expected);
        }
    }

    #[test]
    fn only_a_plain_path_is_a_prefix() {
        let long = "/a".repeat(BYTES_MAX);
        for line in [
            "jobs",
            "https://other.example",
            "//other.example",
            "/,//other.example",
            "/\\other.example",
            "/\t/other.example",
            "/a/../b",
            "/%2e%2e",
            "/a\"><b>",
            "/a; Domain=example",
            "/a?b",
            "/ä",
            &long,
        ] {
            assert!(prefix(&[line]).is_none(), "{line}");
        }
    }

    #[test]
    fn only_addresses_of_the_dashboard_change() {
        let page = r#"<a href="@/ui?a">/ui</a><form action="@/ui/b"><input value="/ui"><a href="?c"><img src="@/ui/d">"#;
        let changed = prefix(&["/ui"]).unwrap().page(page.replace('@', ""));
        assert_eq!(changed, page.replace('@', "/ui"));
    }
}

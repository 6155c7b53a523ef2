//! Links and file names in the Markdown pages.

use std::path::Path;

/// The READMEs of published packages link to other pages through this address.
const REPOSITORY: &str = env!("CARGO_PKG_REPOSITORY");

/// Returns a page without its code blocks, which contain no links.
fn prose(page: &str) -> String {
    let text = super::read(page);
    text.split("\n```")
        .step_by(2)
        .collect::<Vec<_>>()
        .join("\n")
}

fn pages() -> impl Iterator<Item = String> {
    super::files("")
        .into_iter()
        .filter(|path| path.ends_with(".md"))
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text
        .chars()
        .filter(|c| c.is_alphanumeric() || "-_ ".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn every_link_has_a_target() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = prose(&page);
        let links = text
            .split("](")
            .skip(1)
            .map(|rest| rest.split(')').next().unwrap());
        for link in links.filter(|link| link.starts_with(REPOSITORY) || !link.contains("://")) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match path.strip_prefix(REPOSITORY) {
                Some("") => "README.md".to_owned(),
                Some(path) => path
                    .trim_start_matches("/blob/main")
                    .trim_start_matches("/tree/main")
                    .to_owned(),
                None if path.is_empty() => page.clone(),
                None => format!("{}/{path}", Path::new(&page).parent().unwrap().display()),
            };
            let target = target.trim_start_matches('/');
            let exists = Path::new(super::ROOT).join(target).exists();
            let has_heading = |target| {
                let text = prose(target);
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                headings.any(|line| anchor(line) == heading)
            };
            if !exists || !heading.is_empty() && !has_heading(target) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(
        broken.is_empty(),
        "these links lead nowhere:\n{}",
        broken.join("\n")
    );
}

/// `make docs` derives the chapters of the site from the list items of the index.
#[test]
fn every_page_of_the_manual_is_in_the_index() {
    let index = super::read("docs/README.md");
    let listed: Vec<_> = index
        .lines()
        .filter(|line| line.trim_start().starts_with("- ["))
        .filter_map(|line| line.split_once("](")?.1.split_once(')'))
        .map(|(path, _)| format!("docs/{path}"))
        .collect();
    let missing: Vec<_> = pages()
        .filter(|page| page.starts_with("docs/") && page != "docs/README.md")
        .filter(|page| !listed.contains(page))
        .collect();
    assert!(
        missing.is_empty(),
        "add these pages to docs/README.md:\n{}",
        missing.join("\n")
    );
}

/// Returns `a/b` and `a/c` for `a/{b,c}`.
fn alternatives(path: &str) -> Vec<String> {
    match path
        .split_once('{')
        .and_then(|(head, rest)| Some((head, rest.split_once('}')?)))
    {
        Some((head, (names, tail))) => names
            .split(',')
            .map(|name| format!("{head}{name}{tail}"))
            .collect(),
        None => vec![path.to_owned()],
    }
}

/// A page may shorten a path to its end if the path remains unique. In ARCHITECTURE.md and docs/promises.md, all names
/// with a slash are paths. In other pages, only names of Rust files are checked.
#[test]
fn every_file_that_a_page_names_exists() {
    let files = super::files("");
    let exists = |name: &str| {
        if std::path::Path::new(super::ROOT).join(name).is_file() {
            return true;
        }
        let name = format!("/{}", name.trim_matches('/'));
        let mut paths = files.iter().map(|path| format!("/{path}"));
        paths.any(|path| path.ends_with(&name) || path.contains(&format!("{name}/")))
    };
    let mut missing = Vec::new();
    for page in pages() {
        let text = prose(&page);
        let names_paths = ["ARCHITECTURE.md", "docs/promises.md"].contains(&page.as_str());
        for name in text.split('`').skip(1).step_by(2) {
            let is_path = name.ends_with(".rs")
                || names_paths && name.contains('/') && !name.starts_with('/');
            if !is_path || name.contains([' ', '…', '*', ':', '<']) {
                continue;
            }
            missing.extend(
                alternatives(name)
                    .into_iter()
                    .filter(|path| !exists(path))
                    .map(|path| format!("{page}: {path}")),
            );
        }
    }
    assert!(
        missing.is_empty(),
        "these files do not exist:\n{}",
        missing.join("\n")
    );
}

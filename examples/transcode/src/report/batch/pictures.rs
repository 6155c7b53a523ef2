//! The pictures of a film in the report, in a form that the next command can read again.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;

const PAIR_START: &str = r#"<div class="pair" data-key=""#;
const JPEG_START: &str = r#"src="data:image/jpeg;base64,"#;
const NAMES: [&str; 2] = ["Before", "After"];

/// The pictures of a source and of its result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Pair {
    /// Hexadecimal digits that identify the two files.
    key: String,
    /// A picture that is missing is empty.
    jpegs: [Vec<u8>; 2],
}

impl Pair {
    pub(crate) fn new(key: String, jpegs: [Vec<u8>; 2]) -> Self {
        Self { key, jpegs }
    }

    pub(super) fn html(&self) -> String {
        let picture = |(name, jpeg): (&str, &Vec<u8>)| {
            if jpeg.is_empty() {
                return "<small>no picture</small>".to_owned();
            }
            let jpeg = STANDARD.encode(jpeg);
            format!(r#"<img alt="{name}" title="{name}" loading="lazy" {JPEG_START}{jpeg}">"#)
        };
        let pictures: String = NAMES.into_iter().zip(&self.jpegs).map(picture).collect();
        format!(r#"{PAIR_START}{}" tabindex="0">{pictures}</div>"#, self.key)
    }

    /// Reads what follows [`PAIR_START`], if it has a picture.
    fn parse(html: &str) -> Option<Self> {
        let (html, _) = html.split_once("</div>")?;
        let (key, _) = html.split_once('"')?;
        let jpeg = |name: &str| {
            let (_, rest) = html.split_once(&format!(r#"alt="{name}""#))?;
            let (_, rest) = rest.split_once(JPEG_START)?;
            STANDARD.decode(rest.split_once('"')?.0).ok()
        };
        let jpegs = NAMES.map(|name| jpeg(name).unwrap_or_default());
        let has_picture = jpegs.iter().any(|jpeg| !jpeg.is_empty());
        has_picture.then(|| Self::new(key.to_owned(), jpegs))
    }
}

/// Returns the pairs in a report by their keys.
pub(crate) fn read(report: &str) -> BTreeMap<String, Pair> {
    let pairs = report.split(PAIR_START).skip(1).filter_map(Pair::parse);
    pairs.map(|pair| (pair.key.clone(), pair)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pairs_of_a_report_are_read_again_unless_they_have_no_picture() {
        let pairs = [
            Pair::new("a".into(), [vec![1], vec![2, 3]]),
            Pair::new("b".into(), [vec![], vec![4]]),
            Pair::new("c".into(), [vec![], vec![]]),
        ];
        let report: String = pairs.iter().map(Pair::html).collect();
        let found: Vec<Pair> = read(&report).into_values().collect();
        assert_eq!(found, pairs[..2]);
    }
}

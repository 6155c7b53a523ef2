//! Which films a file belongs to, and what its copy is called.

use crate::batch::names::short_stem;
use crate::destination::has_extension;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// What can follow the name of a film in that of a sidecar.
const SEPARATORS: &[u8] = b".-";
/// The extensions of files that a program is still writing.
const UNFINISHED: &[&str] = &["part", "partial", "tmp", "crdownload", "!qb"];

/// What follows the name of the film in the name of a sidecar.
#[derive(Clone, Debug)]
pub(super) struct Suffix {
    text: OsString,
    /// Whether that name has its extension, as in `IMG_1.MOV.xmp`.
    follows_extension: bool,
}

impl Suffix {
    /// Returns the path of the copy for the result with this path.
    pub(super) fn after(&self, result: &Path, is_directory: bool) -> PathBuf {
        let mut name = if self.follows_extension || is_directory {
            result.as_os_str().to_owned()
        } else {
            short_stem(result).into_os_string()
        };
        name.push(&self.text);
        name.into()
    }
}

/// A path of a film with or without its extension.
struct Prefix {
    film: usize,
    path: PathBuf,
    has_extension: bool,
}

/// The prefixes of films, by their paths with the name in lower case.
pub(super) struct Owners(BTreeMap<PathBuf, Vec<Prefix>>);

impl Owners {
    pub(super) fn new(films: impl IntoIterator<Item = PathBuf>) -> Self {
        let mut prefixes: BTreeMap<PathBuf, Vec<Prefix>> = BTreeMap::new();
        for (film, whole) in films.into_iter().enumerate() {
            let stem = short_stem(&whole);
            let whole = (whole != stem).then_some((whole, true));
            for (path, has_extension) in [(stem, false)].into_iter().chain(whole) {
                prefixes.entry(folded(&path)).or_default().push(Prefix {
                    film,
                    path,
                    has_extension,
                });
            }
        }
        Self(prefixes)
    }

    /// Returns the numbers of the films with the longest name that begins that of a file in their directory. The case of
    /// the letters only decides between such films.
    pub(super) fn of(&self, file: &Path) -> Vec<(usize, Suffix)> {
        if has_extension(file, UNFINISHED) {
            return Vec::new();
        }
        let name = file.file_name().unwrap_or_default().as_bytes();
        let ends = (1..name.len()).filter(|end| SEPARATORS.contains(&name[*end]));
        for end in ends.rev() {
            let start = file.with_file_name(OsStr::from_bytes(&name[..end]));
            let Some(prefixes) = self.0.get(&folded(&start)) else {
                continue;
            };
            let has_exact = prefixes.iter().any(|prefix| prefix.path == start);
            let best = prefixes
                .iter()
                .filter(|prefix| !has_exact || prefix.path == start);
            let owner = |prefix: &Prefix| {
                let suffix = Suffix {
                    text: OsStr::from_bytes(&name[end..]).to_owned(),
                    follows_extension: prefix.has_extension,
                };
                (prefix.film, suffix)
            };
            return best.map(owner).collect();
        }
        Vec::new()
    }
}

fn folded(path: &Path) -> PathBuf {
    path.with_file_name(path.file_name().unwrap_or_default().to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_owns_a_file_and_its_copy_has_the_name_of_the_result() {
        let films = [
            ("in/film.mkv", "film.mp4"),
            ("in/film.2.mkv", "two.avi"),
            ("in/a.MOV", "a.MOV.mp4"),
            ("in/a.mp4", "a.mp4"),
            ("in/A.avi", "A.mp4"),
            ("in/Mr. Smith", "Mr. Smith"),
        ];
        let owners = Owners::new(films.map(|(source, _)| source.into()));
        for (file, expected) in [
            ("in/film.srt", &["film.srt"][..]),
            ("in/film.en.forced.srt", &["film.en.forced.srt"]),
            ("in/film-poster.jpg", &["film-poster.jpg"]),
            ("in/film.mkv.xmp", &["film.mp4.xmp"]),
            ("in/FILM.SRT", &["film.SRT"]),
            ("in/film.2.srt", &["two.srt"]),
            ("in/film.20.srt", &["film.20.srt"]),
            ("in/a.srt", &["a.MOV.srt", "a.srt"]),
            ("in/A.srt", &["A.srt"]),
            ("in/a.MOV.xmp", &["a.MOV.mp4.xmp"]),
            ("in/Mr. Smith.nfo", &["Mr. Smith.nfo"]),
            ("in/film2.srt", &[]),
            ("in/film", &[]),
            ("in/._film.srt", &[]),
            ("in/film.avi.part", &[]),
            ("in/subs/film.srt", &[]),
        ] {
            let copy =
                |(film, suffix): (usize, Suffix)| suffix.after(films[film].1.as_ref(), false);
            let copies: Vec<PathBuf> = owners.of(file.as_ref()).into_iter().map(copy).collect();
            let expected: Vec<PathBuf> = expected.iter().map(PathBuf::from).collect();
            assert_eq!(copies, expected, "{file}");
        }
    }

    #[test]
    fn the_name_of_a_directory_has_no_extension() {
        let owners = Owners::new(["v1.final.mkv".into()]);
        let (_, suffix) = &owners.of("v1.final.srt".as_ref())[0];
        assert_eq!(
            suffix.after("v1.final".as_ref(), true),
            Path::new("v1.final.srt")
        );
    }
}

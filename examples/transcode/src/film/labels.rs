//! Compares the tags, chapters and cover pictures of a film with those of its source.

use super::extras;
use super::manifests::{CHAPTERS, TAGS};
use super::mp4::GalleryTags;
use super::sync::{self, Miniature};
use super::tags::{self, Tags};
use super::verify::{Check, END_TOLERANCE_S, MINIATURE_DIFFERENCE_MAX};
use crate::ffmpeg::probe::Contents;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools};
use serde_json::Value;
use std::path::Path;

/// The data of a film that has no track.
#[derive(Clone, Debug, Default)]
pub struct Labels {
    tags: Tags,
    /// The start of each chapter, in seconds from the first frame, and its title.
    chapters: Vec<(f64, String)>,
    covers: Vec<Miniature>,
    gallery: GalleryTags,
}

impl Labels {
    /// Reads those of a file with these contents.
    pub fn of_file(tools: &Tools, file: &Path, contents: &Contents) -> Result<Self, Failure> {
        let (streams, length_s) = (&contents.streams, contents.length_s());
        let origin_s = contents.frame_times_s().first().copied().unwrap_or(0.0);
        let film_s = |us: i64| (us as f64 / 1e6 - origin_s).min(length_s).max(0.0);
        let chapters = (streams.chapters.iter())
            .filter(|it| film_s(it.end_us) - film_s(it.start_us) > END_TOLERANCE_S);
        let mut covers = Vec::new();
        for cover in &streams.covers {
            let mut command = tools.ffmpeg();
            command.arg("-i").arg(file);
            command.args(["-map", &format!("0:{}", cover.index)]);
            covers.extend(sync::reduce(command, "")?.first());
        }
        Ok(Self {
            tags: tags::all(streams, chapters.clone().cloned()),
            chapters: (chapters.map(|it| (film_s(it.start_us), it.title.clone()))).collect(),
            covers,
            gallery: GalleryTags::of_source(file, streams),
        })
    }

    /// Reads those of a directory of segments. Only the names of the covers come from `source`.
    pub fn of_segments(tools: &Tools, dir: &Path, source: &Streams) -> Result<Self, Failure> {
        // A missing or invalid file contains nothing, so its check fails.
        let json = |name| {
            let bytes = std::fs::read(dir.join(name)).unwrap_or_default();
            serde_json::from_slice::<Value>(&bytes).unwrap_or_default()
        };
        let chapter = |it: &Value| {
            let title = it["titles"][0]["title"].as_str()?.to_owned();
            let is_visible = it["duration"].as_f64()? > END_TOLERANCE_S;
            is_visible.then_some((it["start-time"].as_f64()?, title))
        };
        let mut covers = Vec::new();
        for (name, _) in extras::covers(source) {
            if dir.join(&name).exists() {
                // ffmpeg would read a % in the name of the directory as a pattern.
                let mut command = tools.ffmpeg();
                command.current_dir(dir).args(["-i", &name]);
                covers.extend(sync::reduce(command, "")?.first());
            }
        }
        let chapters = json(CHAPTERS);
        let chapters = chapters.as_array().into_iter().flatten();
        Ok(Self {
            tags: serde_json::from_value(json(TAGS)).unwrap_or_default(),
            chapters: chapters.filter_map(chapter).collect(),
            covers,
            gallery: GalleryTags::default(),
        })
    }

    /// Checks that galleries find in an MP4 `result` what they find in this source, if that is anything.
    pub(super) fn check_gallery_tags(&self, result: &Path) -> Option<Check> {
        let are_kept = self.gallery.are_in(result);
        let text = if are_kept {
            "are where galleries look for them"
        } else {
            "are not where galleries look for them"
        };
        (!self.gallery.is_empty())
            .then(|| Check::new("time, place and camera", are_kept, text.to_owned()))
    }

    /// Returns the check of the tags, and those of the chapters and covers if the film or the source has any.
    pub fn compare(&self, source: &Self, is_mp4: bool) -> Vec<Check> {
        // In MP4, the first chapter starts with the film.
        let chapters = same("chapters", &self.chapters, &source.chapters, |at, a, b| {
            a.1 == b.1 && ((a.0 - b.0).abs() <= END_TOLERANCE_S || is_mp4 && at == 0)
        });
        let covers = same("covers", &self.covers, &source.covers, |_, a, b| {
            sync::difference(a, b) <= MINIATURE_DIFFERENCE_MAX
        });
        let checks = [Some(self.same_tags(source, is_mp4)), chapters, covers];
        checks.into_iter().flatten().collect()
    }

    /// Fails if a tag is lost or changed.
    fn same_tags(&self, source: &Self, is_mp4: bool) -> Check {
        let plain = |name: &str| {
            let name = match tags::owner(name) {
                // The numbers differ if only one side counts a very short chapter.
                Some(("chapter", _, name)) => format!("chapter:{name}"),
                _ => name.to_owned(),
            };
            // Matroska changes the case and the spaces of a name, and the code of a language at its end.
            let name = tags::matroska_name(&name).to_lowercase().replace(' ', "_");
            match name.rsplit_once('-') {
                Some((start, language)) if language.len() == 3 => format!("{start}-"),
                _ => name,
            }
        };
        let is_lost = |(name, value): &(&String, &String)| {
            let key = plain(name);
            let mut seen = self.tags.iter().filter(|(it, _)| plain(it) == key);
            // The containers store these as numbers.
            let is_converted = key == "creation_time"
                || is_mp4 && (key == "timecode" || key.starts_with("location"));
            !seen.any(|(_, it)| is_converted || it.trim() == value.trim())
        };
        let lost = source.tags.iter().filter(is_lost).map(|(name, _)| &**name);
        match &*Vec::from_iter(lost).join(", ") {
            "" => Check::new("tags", true, format!("{} kept", source.tags.len())),
            names => Check::new("tags", false, format!("lost or changed: {names}")),
        }
    }
}

/// Compares two lists in order, unless both are empty. `is_same` also receives the position.
fn same<T>(
    name: &'static str,
    seen: &[T],
    source: &[T],
    is_same: impl Fn(usize, &T, &T) -> bool,
) -> Option<Check> {
    let pairs = seen.iter().zip(source).enumerate();
    let kept = pairs.filter(|(at, (a, b))| is_same(*at, a, b)).count();
    let all = seen.len().max(source.len());
    let text = format!("{kept} of {all} are as in the source");
    (all > 0).then(|| Check::new(name, kept == all, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_or_changed_tag_chapter_or_cover_fails() {
        let tags = [("title", "Summer"), ("camera", "A")];
        let source = Labels {
            tags: tags.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            chapters: vec![(0.0, "One".to_owned()), (5.0, "Two".to_owned())],
            covers: vec![[10; sync::MINIATURE_BYTES]],
            ..Labels::default()
        };
        let failed = |is_mp4, change: fn(&mut Labels)| {
            let mut film = source.clone();
            change(&mut film);
            let checks = film.compare(&source, is_mp4).into_iter();
            let failed = checks.filter(|it| it.passed == Some(false));
            failed.map(|it| it.name).collect::<String>()
        };
        for mp4 in [false, true] {
            assert_eq!(failed(mp4, |_| {}), "");
            assert_eq!(failed(mp4, |it| drop(it.tags.remove("camera"))), "tags");
            let change = |it: &mut Labels| it.tags.values_mut().for_each(|it| it.push('!'));
            assert_eq!(failed(mp4, change), "tags");
            assert_eq!(failed(mp4, |it| it.chapters.truncate(1)), "chapters");
            assert_eq!(failed(mp4, |it| it.chapters[1].0 = 5.5), "chapters");
            assert_eq!(failed(mp4, |it| it.chapters[0].1.clear()), "chapters");
            assert_eq!(failed(mp4, |it| it.covers.clear()), "covers");
            assert_eq!(failed(mp4, |it| it.covers[0].fill(90)), "covers");
        }
    }
}

//! Adds to the report of ffprobe what only the header of the file shows.

use super::{ChapterReport, Report, origin};
use crate::ffmpeg::probe::without_container_shape;
use crate::ffmpeg::tool::{Failure, Tools};
use crate::film::appearance::Crop;
use crate::film::ratio::Ratio;
use crate::film::{matroska, mp4, tags};
use std::collections::BTreeSet;
use std::path::Path;

/// The largest share by which an aspect ratio changes when its width or height is rounded to pixels.
const ROUNDING_MAX: f64 = 0.005;

impl Report {
    pub(super) fn add_unreported(&mut self, tools: &Tools, file: &Path) -> Result<(), Failure> {
        match self.container() {
            "mov" => self.add_mp4(file),
            "matroska" => self.add_matroska(tools, file)?,
            _ => self.origin = self.read_origin(file),
        }
        Ok(())
    }

    fn add_matroska(&mut self, tools: &Tools, file: &Path) -> Result<(), Failure> {
        let Some(header) = matroska::Header::read(file) else {
            return Ok(());
        };
        self.origin = origin::of_matroska(&header);
        tags::replace(&mut self.format.tags, header.tags);
        for (stream, track) in self.streams.iter_mut().zip(header.tracks) {
            tags::replace(&mut stream.tags, track.tags);
            stream.orientation = track.orientation;
            if let Some((crop, display)) = track.crop {
                let shape = pixel_shape(crop, display, coded_shape(tools, file)?);
                stream.crop = Some(crop);
                stream.sample_aspect_ratio = shape.map(|it| it.to_string());
            }
        }
        // The streams of attached files and covers follow those of the tracks.
        let files = header.attachments.into_iter().rev();
        for (stream, own) in self.streams.iter_mut().rev().zip(files) {
            tags::replace(&mut stream.tags, own);
        }
        // ffprobe mixes the editions, and leaves out a chapter that does not start after the one before it.
        self.has_chapter_structure = header.has_chapter_structure;
        if header.has_chapter_structure || header.chapters.len() >= self.chapters.len() {
            let report = |it: matroska::Chapter| ChapterReport {
                start_time: it.times_s[0].to_string(),
                end_time: it.times_s[1].to_string(),
                tags: it.tags,
            };
            self.chapters = header.chapters.into_iter().map(report).collect();
        }
        Ok(())
    }

    fn add_mp4(&mut self, file: &Path) {
        self.is_open_ended = mp4::is_open_ended(file);
        let (own, tracks) = mp4::describe(file);
        // ffprobe gives the tags of a track to the file, and misreads some texts and languages.
        let read = own
            .keys()
            .chain(tracks.iter().flat_map(|it| it.tags.keys()));
        let read = BTreeSet::from_iter(read.map(|it| it.to_ascii_lowercase()));
        let is_read =
            |name: &str| read.contains(&tags::without_language(name).to_ascii_lowercase());
        self.format.tags.retain(|name, _| !is_read(name));
        tags::replace(&mut self.format.tags, own);
        for track in tracks {
            let mut streams = self.streams.iter_mut();
            if let Some(stream) = streams.find(|it| it.id == format!("{:#x}", track.id)) {
                // Newer versions of ffprobe report the title under this name.
                stream.tags.remove("name");
                tags::replace(&mut stream.tags, track.tags);
                stream.crop = track.crop;
                stream.display_end_s = track.end_s;
                stream.has_second_view = track.has_second_view;
            }
        }
        self.return_tags_to_owners();
    }

    /// Moves the tags of tracks and chapters from the list of the file, in which an MP4 result has them, to their owners.
    fn return_tags_to_owners(&mut self) {
        for (name, value) in std::mem::take(&mut self.format.tags) {
            let owned = tags::owner(&name).and_then(|(kind, at, name)| {
                let tags = match kind {
                    "chapter" => &mut self.chapters.get_mut(at)?.tags,
                    _ => {
                        let (index, _) = self.of_type(kind.trim_end_matches('s')).nth(at)?;
                        let stream = &mut self.streams[index];
                        if name == tags::ORIGINAL {
                            stream.disposition.insert(name.to_owned(), 1);
                            return Some(());
                        }
                        &mut stream.tags
                    }
                };
                tags.insert(name.to_owned(), value.clone());
                Some(())
            });
            if owned.is_none() {
                self.format.tags.insert(name, value);
            }
        }
    }
}

/// Returns the shape of the pixels of a cropped film. The aspect ratio of the `display` should be that of the visible part,
/// but mkvmerge states that of the whole picture, with the `coded` shape of its pixels.
fn pixel_shape(crop: Crop, display: Option<Ratio>, coded: Option<Ratio>) -> Option<Ratio> {
    let [width, height] = crop.stored().map(f64::from);
    let whole = width / height * coded.map_or(1.0, Ratio::value);
    let Some(display) = display.filter(|it| (it.value() / whole - 1.0).abs() > ROUNDING_MAX) else {
        return coded;
    };
    let (width, height) = display.parts();
    Ratio::new(
        width.checked_mul(crop.height)?,
        height.checked_mul(crop.width)?,
    )
}

/// Returns the shape of the pixels that the first picture itself states.
fn coded_shape(tools: &Tools, file: &Path) -> Result<Option<Ratio>, Failure> {
    let read = |copy: &Path| Report::read(tools, copy);
    let report = without_container_shape(tools, file, ["-frames:v", "8"], read)?;
    let video = report.as_ref().and_then(|it| it.of_type("video").next());
    Ok(video.and_then(|(_, it)| it.sample_aspect_ratio.as_ref()?.parse().ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_display_of_a_cropped_film_can_be_that_of_the_whole_picture() {
        let crop = Crop::new([720, 480], [0, 60, 0, 60]).unwrap();
        let wide = Ratio::new(32, 27);
        let shape = |width, height| pixel_shape(crop, Ratio::new(width, height), wide);
        assert_eq!([shape(853, 480), shape(0, 0)], [wide; 2]);
        assert_eq!(shape(3, 1), Ratio::new(3 * 360, 720));
    }
}

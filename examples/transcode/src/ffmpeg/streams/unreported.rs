//! Adds to the report of ffprobe what only the header of an MP4 or Matroska file shows.

use super::Report;
use crate::film::{matroska, mp4, tags};
use std::path::Path;

impl Report {
    pub(super) fn add_unreported(&mut self, file: &Path) {
        match self.format.format_name.split(',').next() {
            Some("mov") => self.add_mp4(file),
            Some("matroska") => self.add_matroska(file),
            _ => {}
        }
    }

    fn add_matroska(&mut self, file: &Path) {
        let Some(header) = matroska::Header::read(file) else {
            return;
        };
        tags::replace(&mut self.format.tags, header.tags);
        for (stream, track) in self.streams.iter_mut().zip(header.tracks) {
            tags::replace(&mut stream.tags, track.tags);
            stream.orientation = track.orientation;
            if let Some((crop, shape)) = track.crop {
                stream.crop = Some(crop);
                stream.sample_aspect_ratio = shape.map(|it| it.to_string());
            }
        }
        // ffprobe leaves out a chapter that does not start after the one before it.
        self.has_chapter_structure =
            header.has_chapter_structure || header.chapters.len() > self.chapters.len();
        for (id, own) in header.chapters {
            let mut chapters = self.chapters.iter_mut();
            if let Some(chapter) = chapters.find(|it| it.id.cast_unsigned() == id) {
                tags::replace(&mut chapter.tags, own);
            }
        }
    }

    fn add_mp4(&mut self, file: &Path) {
        let (own, tracks) = mp4::unreported(file);
        tags::replace(&mut self.format.tags, own);
        for track in tracks {
            let mut streams = self.streams.iter_mut();
            if let Some(stream) = streams.find(|it| it.id == format!("{:#x}", track.id)) {
                (stream.tags).extend(track.name.map(|it| ("title".to_owned(), it)));
                stream.crop = track.crop;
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

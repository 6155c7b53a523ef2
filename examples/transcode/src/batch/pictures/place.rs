//! Provides a file on a disk that has one moment of a film. Of an object in a bucket, only the beginning is downloaded.

use super::plan;
use crate::batch::file::File;
use crate::batch::record::Files;
use anyhow::Context as _;
use futures::TryStreamExt as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The part of an object that is downloaded. It has the index of an MP4 file of several hours, if that comes first.
const DOWNLOAD_BYTES_MAX: u64 = 16 << 20;

/// A moment of a result.
pub(super) struct Moment {
    pub(super) file: PathBuf,
    pub(super) in_file_s: f64,
    /// The same moment from the beginning of the film, which differs for a segment.
    pub(super) in_film_s: f64,
}

/// Returns a moment at or before `wish_s` in the largest rendition. Downloads go to `dir`.
pub(super) async fn of_result(
    files: &Files<File>,
    length_s: f64,
    wish_s: f64,
    dir: &Path,
) -> anyhow::Result<Moment> {
    let name = largest_rendition(files.keys().map(String::as_str)).context("no rendition")?;
    let file = beginning(&files[name], &dir.join("result")).await?;
    if !name.ends_with(".m3u8") {
        let moment_s = wish_s.min(plan::moment_s(length_s, readable_share(&files[name])));
        return Ok(Moment {
            file,
            in_file_s: moment_s,
            in_film_s: moment_s,
        });
    }
    let playlist = std::fs::read_to_string(file)?;
    let (parts, start_s) = segment_at(&playlist, wish_s).context("no segment")?;
    let file = dir.join("segment.mp4");
    let mut joined = std::fs::File::create(&file)?;
    for name in parts {
        let part = files.get(name).context("a segment is missing")?;
        let part = beginning(part, &dir.join("part")).await?;
        std::io::copy(&mut std::fs::File::open(part)?, &mut joined)?;
    }
    Ok(Moment {
        file,
        in_file_s: wish_s - start_s,
        in_film_s: wish_s,
    })
}

/// Returns the share of a file that [`beginning`] provides.
pub(super) fn readable_share(file: &File) -> f64 {
    match file {
        File::Local(_) => 1.0,
        File::Object(_, entry) => (DOWNLOAD_BYTES_MAX as f64 / entry.size as f64).min(1.0),
    }
}

/// Returns the path of a file, or `copy` after the beginning of an object was written to it.
pub(super) async fn beginning(file: &File, copy: &Path) -> anyhow::Result<PathBuf> {
    let File::Object(bucket, entry) = file else {
        return Ok(file.location());
    };
    let mut chunks = bucket.read(&entry.name).await?.stream;
    let mut target = std::fs::File::create(copy)?;
    let mut bytes = 0;
    while bytes < DOWNLOAD_BYTES_MAX
        && let Some(chunk) = chunks.try_next().await?
    {
        target.write_all(&chunk)?;
        bytes += chunk.len() as u64;
    }
    Ok(copy.to_owned())
}

/// Returns the film or the playlist with the most lines among the files of a result.
fn largest_rendition<'a>(names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lines = |name: &str| match name.split_once("p.") {
        Some((lines, "mp4" | "mkv" | "m3u8")) => lines.parse::<u32>().ok(),
        _ => name.is_empty().then_some(0),
    };
    let renditions = names.filter_map(|name| Some((lines(name)?, name)));
    renditions.max().map(|(_, name)| name)
}

/// Returns the names of the header and of the segment that contain a moment, and the start of that segment.
fn segment_at(playlist: &str, moment_s: f64) -> Option<([&str; 2], f64)> {
    let (_, rest) = playlist.split_once("#EXT-X-MAP:URI=\"")?;
    let (header, segments) = rest.split_once('"')?;
    let mut start_s = 0.0;
    for entry in segments.split("#EXTINF:").skip(1) {
        let (length_s, rest) = entry.split_once(",\n")?;
        let end_s = start_s + length_s.parse::<f64>().ok()?;
        if moment_s < end_s {
            return Some(([header, rest.lines().next()?], start_s));
        }
        start_s = end_s;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_picture_comes_from_the_largest_rendition() {
        for (names, expected) in [
            (&[""][..], Some("")),
            (&["1080p.mp4", "720p.mp4", "failed"], Some("1080p.mp4")),
            (
                &["720p-init.mp4", "720p.m3u8", "master.m3u8"],
                Some("720p.m3u8"),
            ),
            (&["notes.txt"], None),
        ] {
            assert_eq!(largest_rendition(names.iter().copied()), expected);
        }
    }

    #[test]
    fn a_moment_is_in_the_segment_that_begins_at_or_before_it() {
        let playlist = "#EXTM3U\n#EXT-X-MAP:URI=\"i.mp4\"\n#EXTINF:4.0,\n1.m4s\n#EXTINF:2.5,\n2.m4s\n#EXT-X-ENDLIST\n";
        for (moment_s, expected) in [
            (3.9, Some((["i.mp4", "1.m4s"], 0.0))),
            (4.0, Some((["i.mp4", "2.m4s"], 4.0))),
            (7.0, None),
        ] {
            assert_eq!(segment_at(playlist, moment_s), expected);
        }
    }
}

//! Describes a file by its packets, for a caller that knows from others what they decode to.

use super::frames::VideoFrames;
use super::sound::{DecodedSound, Sound, SoundPackets};
use super::{Contents, Decoding, Packet, TIME_MAX, examine, field};
use crate::ffmpeg::packets::{self, Fingerprint, HashedPacket};
use crate::ffmpeg::streams::{Report, Streams};
use crate::ffmpeg::tool::{self, Failure, Tools};
use crate::film::property::Property;
use crate::film::tracks::{Selection, Track};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

const ENTRIES: &str = "packet=stream_index,pts,dts,duration,pts_time,duration_time,flags,data_hash:\
                       packet_side_data=side_data_type:stream=index,extradata_hash";

/// The header of a file in a common format.
#[derive(Debug)]
pub(crate) struct StoredHeader {
    path: PathBuf,
    report: Report,
    /// The number of the picture among the streams.
    picture: usize,
}

/// The header and the packets of a file. Nothing in it is decoded.
#[derive(Debug)]
pub(crate) struct StoredFile {
    header: StoredHeader,
    /// The packets of the picture, in the order of the file.
    pub(crate) packets: Vec<HashedPacket>,
    /// The other facts about each of them.
    details: Vec<Details>,
    configuration: String,
    /// The other streams by their numbers.
    others: BTreeMap<usize, SoundPackets>,
}

#[derive(Clone, Copy, Debug)]
struct Details {
    is_key: bool,
    /// Whether an edit list hides it.
    is_hidden: bool,
    duration: i64,
}

impl StoredHeader {
    /// Returns `None` for other formats.
    pub(crate) fn read(tools: &Tools, file: &Path) -> Result<Option<Self>, Failure> {
        let report = Report::read(tools, file)?;
        let picture = report.video_index().filter(|_| report.is_common_format());
        Ok(picture.map(|picture| Self {
            path: file.to_owned(),
            report,
            picture,
        }))
    }

    /// Returns the picture and the chosen tracks.
    pub(crate) fn streams(&self, tracks: &Selection) -> Result<Streams, Failure> {
        self.report.streams(&self.path, tracks)
    }

    /// Reads the whole file. Returns `None` unless the bytes and the time of each picture say all about it.
    pub(crate) fn with_packets(self, tools: &Tools) -> Result<Option<StoredFile>, Failure> {
        let mut command = tools.ffprobe();
        command.args(["-show_data_hash", packets::HASH, "-show_entries", ENTRIES]);
        command.arg(&self.path);
        let picture = self.picture;
        let mut stored = StoredFile {
            header: self,
            packets: Vec::new(),
            details: Vec::new(),
            configuration: String::new(),
            others: BTreeMap::new(),
        };
        let mut is_plain = true;
        let mut stream = picture;
        let errors = tool::lines(command, |line| {
            // ffprobe 5.1 continues a packet with side data in the next line.
            let index = field(line, "stream_index").or_else(|| field(line, "index"));
            stream = index.and_then(|text| text.parse().ok()).unwrap_or(stream);
            if stream == picture {
                is_plain &= stored.add_picture_line(line).is_some();
            } else {
                stored.others.entry(stream).or_default().add(line);
            }
        })?;
        let is_intact = errors.count == 0 && errors.incomplete_packets == 0;
        Ok((is_plain && is_intact).then_some(stored))
    }
}

impl StoredFile {
    /// Returns `None` for a packet with side data or without a usable time.
    fn add_picture_line(&mut self, line: &str) -> Option<()> {
        if let Some(hash) = field(line, "extradata_hash") {
            packets::digits(hash).clone_into(&mut self.configuration);
        }
        let Some(flags) = field(line, "flags") else {
            return Some(());
        };
        let number = |name| {
            let value: i64 = field(line, name)?.parse().ok()?;
            (-TIME_MAX..=TIME_MAX).contains(&value).then_some(value)
        };
        let pts = number("pts")?;
        if line.contains("side_data_type") || number("dts").is_some_and(|dts| pts < dts) {
            return None;
        }
        let hash = packets::digits(field(line, "data_hash")?);
        let hash = u128::from_str_radix(hash, 16).ok()?;
        self.packets.push(HashedPacket { pts, hash });
        self.details.push(Details {
            is_key: flags.starts_with('K'),
            is_hidden: flags.contains('D'),
            duration: number("duration").unwrap_or(0),
        });
        Some(())
    }

    /// Returns the identity of `count` packets of the picture, unless it ends before them.
    pub(crate) fn fingerprint(&self, first: usize, count: usize) -> Option<Fingerprint> {
        let packets = self.packets.get(first..)?.get(..count)?;
        Some(Fingerprint::new(packets, &self.configuration))
    }

    /// Returns the identity of the packets of an audio track.
    pub(crate) fn sound_fingerprint(&self, track: &Track) -> Option<Fingerprint> {
        self.others.get(&track.index)?.fingerprint()
    }

    /// Returns the display time and the duration of each picture that no edit list hides.
    fn visible(&self) -> impl Iterator<Item = (i64, i64)> {
        let packets = self.packets.iter().zip(&self.details);
        let visible = packets.filter(|(_, details)| !details.is_hidden);
        visible.map(|(packet, details)| (packet.pts, details.duration))
    }

    /// Returns the display times of the pictures that a player shows, in ascending order.
    pub(crate) fn frames(&self) -> Vec<i64> {
        let mut times: Vec<i64> = self.visible().map(|(pts, _)| pts).collect();
        times.sort_unstable();
        times
    }

    /// Returns the same as [`super::read_tracks`], provided that each packet of the picture decodes to one
    /// [plain](crate::ffmpeg::frame_log) frame. It decodes only the audio tracks that are not among `sounds`.
    pub(crate) fn contents(
        &self,
        tools: &Tools,
        tracks: &Selection,
        has_dynamic_hdr: bool,
        sounds: &[DecodedSound],
    ) -> Result<Contents, Failure> {
        let known_sound = |track: &Track| -> Option<Sound> {
            let packets = self.others.get(&track.index)?;
            packets.recognize(track, sounds)
        };
        let decoding = Decoding {
            video: Some(self.video(has_dynamic_hdr)),
            known_sound: &known_sound,
            ..Decoding::ALL
        };
        examine(
            tools,
            &self.header.path,
            &self.header.report,
            tracks,
            decoding,
        )
    }

    fn video(&self, has_dynamic_hdr: bool) -> VideoFrames {
        let frames = self.frames();
        let last_packet = self.visible().max();
        let packets = self.packets.iter().zip(&self.details);
        let packets = packets.map(|(packet, details)| Packet {
            pts: Some(packet.pts),
            key: details.is_key,
        });
        let properties = has_dynamic_hdr.then_some(Property::DynamicHdr);
        VideoFrames {
            start: frames.first().copied(),
            frames,
            last_duration: last_packet.map_or(0, |(_, duration)| duration),
            last_packet,
            last_visible_packet: last_packet,
            packets: packets.collect(),
            properties: properties.into_iter().collect(),
            ..VideoFrames::default()
        }
    }
}

//! A corpus of small films with unusual times, coding, pictures, streams and names. Each gives the right result or the right
//! error.

use crate::fixture::{
    SHORT, decode_both_ways, make, rotate, settings_with, show, split_with, tools,
};
use std::path::{Path, PathBuf};
use transcode::ffmpeg::Failure;
use transcode::film::{segments, verify};

const PICTURE: &str = "-f lavfi -i testsrc2=s=128x96:r=25:d=1.4";
const SOUND: &str = "-f lavfi -i sine=r=48000:d=1.4";
const X264: &str = "-c:v libx264 -preset ultrafast -g 25";

struct Film {
    name: &'static str,
    /// The runs of ffmpeg that create it. `IN` is the result of the previous run, and `DIR` has subtitles and a cover.
    steps: Vec<String>,
    /// Entries of ffprobe, and their values in the result. Without entries, the film is refused with this text.
    expected: (&'static str, &'static str),
}

#[rustfmt::skip]
fn corpus() -> Vec<Film> {
    let film = |name, steps: &[String], expected| Film { name, steps: steps.to_vec(), expected };
    let plain = format!("{PICTURE} {SOUND} {X264}");
    let types = "stream=codec_type";
    let size = "stream=width,height,sample_aspect_ratio";
    vec![
        // Time
        film("variable.mkv", &[format!("-f lavfi -i testsrc2=s=128x96:r=60:d=1.6,select='gt(random(1)\\,0.6)' -fps_mode vfr {X264} -g 8")], (types, "video")),
        film("negative.mkv", &[format!("{plain} -c:a flac -output_ts_offset -0.6 -avoid_negative_ts disabled")], ("stream=nb_frames", "20")),
        film("negative.mp4", &[format!("{plain} -output_ts_offset -0.2")], (types, "video audio")),
        film("huge.ts", &[format!("{plain} -output_ts_offset 90000")], (types, "video audio")),
        film("wrapping.ts", &[format!("{plain} -output_ts_offset 95441.6")], (types, "video audio")),
        film("huge.mkv", &[format!("{plain} -c:a flac -output_ts_offset 1700000000")], (types, "video audio")),
        film("no duration.mkv", &[format!("{plain} -c:a flac -live 1")], (types, "video audio")),
        film("no times.h264", &[format!("{PICTURE} {X264} -bf 2 -r 30")], ("stream=r_frame_rate,nb_frames", "30/1 42")),
        film("single.mp4", &[format!("{PICTURE} {X264} -frames:v 1")], (types, "video")),
        // Coding
        film("open.ts", &[format!("{PICTURE} -c:v mpeg2video -g 12 -bf 2 -b:v 1M")], (types, "video")),
        film("edit list.mp4", &[format!("{plain} -bf 3"), "-ss 0.2 -i IN -c copy".to_owned()], (types, "video audio")),
        film("deep.mkv", &[format!("{PICTURE} {X264} -pix_fmt yuv420p10le -vf setparams=colorspace=bt2020nc:color_trc=arib-std-b67:color_primaries=bt2020")],
            ("stream=pix_fmt,color_space,color_transfer,color_primaries", "yuv420p10le bt2020nc arib-std-b67 bt2020")),
        film("interlaced.ts", &[format!("{PICTURE} {X264} -flags +ilme+ildct -x264-params tff=1")], (size, "128 96 1:1")),
        // Picture
        film("odd.mkv", &[format!("{PICTURE} -vf scale=129:97,setsar=1 -c:v ffv1 -g 1")], (size, "130 98 1:1")),
        film("rotated.mp4", &[format!("{PICTURE} {X264}")], (size, "96 128 1:1")),
        film("anamorphic.mp4", &[format!("{PICTURE} -vf setsar=64/45 {X264}")], (size, "128 96 64:45")),
        film("3d.mkv", &[format!("{SHORT} {X264} -metadata:s:v stereo_mode=left_right")], ("", "3D or 360°")),
        film("3d.ts", &[format!("{SHORT} {X264} -x264-params frame-packing=3")], ("", "3D or 360°")),
        film("360.mp4", &[format!("{SHORT} {X264}")], ("", "3D or 360°")),
        // Streams
        film("lfe.mkv", &[format!("{SHORT} -filter_complex aevalsrc=0|0|sin(400*t):c=2.1:d=0.4;aevalsrc=0|0|0|sin(400*t):c=3.1:d=0.4 {X264} -c:a ac3")],
            ("stream=channel_layout", "5.1 5.1")),
        film("tags.mkv", &[format!("{SHORT} {X264} -metadata:s:v language=ger -metadata:s:v title=Left -metadata:s:v CAMERA=A")], ("stream_tags=language", "ger")),
        film("tracks.mkv", &[format!("{PICTURE} {SOUND} -map 0 -map 1 -map 1 {X264} -c:a flac -ac:a:1 6")], ("stream=channels", "1 6")),
        film("subtitles.mp4", &[format!("{PICTURE} -i DIR/text.srt {X264} -c:s mov_text")], (types, "video subtitle")),
        film("cover.mp4", &[format!("{PICTURE} -i DIR/cover.png -map 0 -map 1 {X264} -c:v:1 copy -disposition:v:1 attached_pic")], ("stream=width", "128 32")),
        // Files
        film("-it's \"a\"\n100%d.mp4", &[plain], (types, "video audio")),
    ]
}

impl Film {
    fn make(&self, dir: &Path) -> PathBuf {
        let cue =
            "1\n00:00:00,400 --> 00:00:00,800\nHello\n\n2\n00:00:01,000 --> 00:00:01,200\nBye\n";
        std::fs::write(dir.join("text.srt"), cue).unwrap();
        if self.steps[0].contains("cover.png") {
            let cover = "-f lavfi -i color=red:s=32x32 -frames:v 1";
            make(cover, &dir.join("cover.png"));
        }
        let (source, previous) = (dir.join(self.name), dir.join("previous"));
        for step in &self.steps {
            let _first = std::fs::rename(&source, &previous);
            let step = step.replace("IN", previous.to_str().unwrap());
            let step = step.replace("DIR/", &format!("{}/", dir.display()));
            make(&step, &source);
        }
        if self.name == "rotated.mp4" {
            rotate(&source);
        }
        if self.name == "360.mp4" {
            // ffmpeg cannot create the box of Spherical Video V1.
            let id = 0xffcc8263_f855_4a93_8814_587a02521fdd_u128.to_be_bytes();
            let xml = b"<GSpherical:StitchingSoftware><GSpherical:Spherical>true<GSpherical:Stitched>true\
                        <GSpherical:ProjectionType>equirectangular";
            let (film, size) = (std::fs::read(&source).unwrap(), 24 + xml.len() as u32);
            let marked = [&film[..], &size.to_be_bytes(), b"uuid", &id, xml].concat();
            std::fs::write(&source, marked).unwrap();
        }
        source
    }

    /// Returns what is wrong with the result for these options.
    fn fault(&self, source: &Path, options: &str) -> Option<String> {
        let result = split_with(&tools(), source, settings_with(options))
            .and_then(|work| Ok((work.finish(false)?, work)));
        let fault = match result {
            Err(Failure::Unreadable(text))
                if self.expected.0.is_empty() && text.contains(self.expected.1) =>
            {
                return None;
            }
            Err(failure) => failure.to_string(),
            Ok((mut checks, _)) if !verify::all_passed(&checks) => {
                checks.retain(|check| check.passed == Some(false));
                format!("{checks:?}")
            }
            Ok((_, work)) => {
                let (entries, expected) = self.expected;
                let is_stream = work.recipe.settings.package().is_stream();
                // The checks have counted the tracks of a stream.
                if is_stream && !expected.contains([':', 'p']) {
                    return None;
                }
                let mut film = work.film();
                if is_stream {
                    // Through a playlist, ffprobe misses the shape of the pixels if only the container states it.
                    let name = work.recipe.renditions[0].name();
                    let parts = [segments::init(&name), segments::segment(&name, 1)];
                    let parts = parts.map(|it| std::fs::read(film.join(it)).unwrap());
                    film.push("start.mp4");
                    std::fs::write(&film, parts.concat()).unwrap();
                }
                let seen = show(&film, entries);
                if seen.starts_with(expected) {
                    return None;
                }
                format!("{seen:?} instead of {expected:?}")
            }
        };
        Some(format!("{:?} with {options}: {fault}", self.name))
    }
}

/// Transcodes each film with the options that `options` returns for its number.
fn transcode_all(options: impl Fn(usize) -> Vec<String>) {
    let mut faults = Vec::new();
    for (number, film) in corpus().iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let source = film.make(dir.path());
        // Transport streams are always decoded twice.
        if !film.name.ends_with(".ts") {
            let _some_are_refused = decode_both_ways(&source);
        }
        let options = options(number);
        faults.extend(options.iter().filter_map(|it| film.fault(&source, it)));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn each_film_gives_the_right_result() {
    transcode_all(|_| vec!["--package mp4".to_owned()]);
}

/// Each film meets each codec, each package and both kinds of rate control, and so does each codec.
#[test]
#[ignore = "takes several minutes; `make soak` runs it"]
fn each_film_gives_the_right_result_with_each_codec_and_package() {
    transcode_all(|number| {
        let codecs = ["h264", "hevc", "av1", "vp9"].iter().zip(number..);
        let options = codecs.map(|(codec, at)| {
            let package = ["mkv", "hls", "mp4"][at % 3];
            let rate = ["--quality ssim=0.9", "--ladder 720p:400k"][at % 2];
            format!("--codec {codec} --package {package} {rate}")
        });
        options.collect()
    });
}

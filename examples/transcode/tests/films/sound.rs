//! Proves that the end of the sound is measured correctly, whatever the container states about its packets, and that each
//! track gets the AAC coder for its bit rate.

use crate::fixture::{make, refusal, source, tools, transcode_with};
use transcode::ffmpeg::probe;
use transcode::film::encode;

/// Returns the arguments for a film whose sound is in this codec.
fn film(seconds: f64, codec: &str) -> String {
    format!(
        "-f lavfi -i testsrc2=s=64x48:r=10:d={seconds} -f lavfi -i sine=r=48000:d={seconds} \
         -c:v libx264 -preset ultrafast -strict -2 -c:a {codec}"
    )
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_sound_ends_with_its_last_sample() {
    let tools = tools();
    for codec in ["tta", "wavpack", "alac -ar 8000", "flac"] {
        let (_dir, file) = source(&film(1.9, codec), "film.mkv");
        let contents = probe::read(&tools, &file).unwrap();
        let end_s = contents.audio[0].end_s;
        assert!((end_s - 1.9).abs() < 0.002, "{codec}: {end_s}");
        assert!(contents.damage.is_empty(), "{codec}: {:?}", contents.damage);
    }
}

/// ffprobe takes the last packet of TTA for a full one, and a copy of the film announces this end. WavPack has no durations.
#[test]
#[ignore = "needs ffmpeg"]
fn a_film_with_long_packets_is_transcoded_unless_it_is_incomplete() {
    for (seconds, codec) in [(1.2, "tta"), (2.0, "wavpack")] {
        let (dir, file) = source(&film(seconds, codec), "film.mkv");
        let copy = dir.path().join("copy.mkv");
        make(&format!("-i {} -c copy", file.display()), &copy);
        transcode_with(&copy, "");
        let whole = std::fs::read(&file).unwrap();
        std::fs::write(&file, &whole[..whole.len() * 9 / 10]).unwrap();
        let reason = refusal(&file, "");
        assert!(reason.contains("--accept-damage"), "{codec}: {reason}");
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_channels_and_the_sample_rate_of_a_track_decide_its_coder() {
    let tools = tools();
    let cases = [
        ("-ac 2 -ar 44100", 128, "fast"),
        ("-ac 2 -ar 32000", 128, "twoloop"),
        ("-ac 6", 383, "twoloop"),
        ("-ac 6", 384, "fast"),
    ];
    for (sampling, kbps, coder) in cases {
        let noise = format!("-f lavfi -i anoisesrc=d=0.2:seed=1 {sampling} -sample_fmt s16");
        let (dir, track) = source(&noise, "track.flac");
        let actual = dir.path().join("actual.m4a");
        encode::audio(&tools, kbps, &track, &actual).unwrap();
        let expected = dir.path().join("expected.m4a");
        let input = track.display();
        let options = format!("-i {input} -aac_coder {coder} -b:a {kbps}k -f mp4");
        make(&options, &expected);
        let is_same = std::fs::read(actual).unwrap() == std::fs::read(expected).unwrap();
        assert!(is_same, "{sampling} at {kbps} kbit/s");
    }
}

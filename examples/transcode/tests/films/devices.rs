//! Proves that films with the further tracks, the times and the color tags of real devices are converted.

use crate::fixture::{
    PICTURE, SHORT, loses_with, make, refusal, rename_box, show, source, transcode_with,
};

#[test]
#[ignore = "needs ffmpeg"]
fn audio_that_cannot_be_decoded_is_left_out_only_next_to_a_usable_track() {
    let spatial = |maps: &str| {
        let (dir, film) = source(
            &format!("{SHORT} -f lavfi -i sine=d=0.4 -map 0 {maps} -preset ultrafast"),
            "film.mp4",
        );
        rename_box(&film, b"mp4a", b"apac");
        rename_box(&film, b"esds", b"dapa");
        (dir, film)
    };
    let (_dir, film) = spatial("-map 1 -map 1");
    let work = loses_with("", &film, "unusable-audio", "spatial audio");
    assert_eq!(show(&work.film(), "stream=codec_type"), "video audio");
    assert!(
        transcode_with(&film, "--audio 2")
            .plan
            .streams
            .has_other_audio
    );

    let (_dir, film) = spatial("-map 1");
    assert!(refusal(&film, "").contains("add --drop default,sound to"));
    transcode_with(&film, "--drop default,sound");
    transcode_with(&film, "--audio none --drop none");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_still_or_a_preview_is_left_out_and_a_second_camera_is_refused() {
    let with_second = |second: &str, name| {
        source(
            &format!(
                "{PICTURE} -f lavfi -i {second} -t 1.2 -map 0 -map 1 -c:v libx264 -preset ultrafast"
            ),
            name,
        )
    };
    for (second, name) in [
        ("smptebars=s=320x192:r=1:d=1", "motion photo.mp4"),
        ("testsrc2=s=160x96:r=25,scale=80:48", "drone.mkv"),
    ] {
        let (_dir, film) = with_second(second, name);
        let work = loses_with("", &film, "previews", "previews");
        assert_eq!(show(&work.film(), "stream=width"), "160");
    }
    let (_dir, dashcam) = with_second("smptebars=s=80x48:r=25", "dashcam.mp4");
    assert!(refusal(&dashcam, "").contains("add --drop default,other-videos to"));
    assert!(refusal(&dashcam, "--drop previews").contains("add --drop other-videos to"));
    transcode_with(&dashcam, "--drop other-videos");

    let args =
        format!("-f lavfi -i smptebars=s=80x48:r=1:d=1 {SHORT} -map 0 -map 1 -preset ultrafast");
    let (_dir, still_first) = source(&args, "film.mp4");
    assert!(refusal(&still_first, "--drop all").contains("-map 0:V:1"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_spatial_video_loses_its_second_view() {
    let (_dir, film) = source(
        &format!("{SHORT} -c:v libx265 -preset ultrafast -x265-params log-level=none"),
        "film.mp4",
    );
    let mut bytes = std::fs::read(&film).unwrap();
    let at = bytes.windows(4).rposition(|kind| kind == b"pasp").unwrap();
    // This box and the one with the bit rate become the configuration of a second layer without any parameters.
    assert_eq!(&bytes[at + 16..][..4], b"btrt");
    let layer = [&b"\0\0\0\x24lhvC\x01\xf0\0\xfc\xc3"[..], &[0; 23]].concat();
    bytes[at - 4..][..layer.len()].copy_from_slice(&layer);
    std::fs::write(&film, bytes).unwrap();
    loses_with("", &film, "second-view", "spatial video");
}

/// ffmpeg changes the times of such packets when it copies them.
#[test]
#[ignore = "needs ffmpeg"]
fn a_clip_that_displays_frames_before_it_decodes_them_keeps_their_times() {
    let args = format!(
        "{SHORT} -c:v libx265 -x265-params log-level=none:bframes=3:b-adapt=0 -movflags negative_cts_offsets"
    );
    let (_dir, film) = source(&args, "film.mp4");
    transcode_with(&film, "");
}

#[test]
#[ignore = "needs ffmpeg"]
fn frames_that_share_a_time_are_all_kept() {
    let in_threes = r"-bsf:v setts=ts=floor(N/3)*120";
    let args = format!("{PICTURE} -c:v libvpx -deadline realtime -cpu-used 8 -b:v 1M -g 25");
    let (dir, plain) = source(&args, "plain.webm");
    let film = dir.path().join("film.webm");
    make(
        &format!("-i {} -c copy {in_threes}", plain.display()),
        &film,
    );
    let plan = transcode_with(&film, "").plan;
    assert!(
        plan.has_equal_times && !plan.untimed && plan.chunks.len() > 1,
        "{plan:?}"
    );
    assert_eq!(plan.frames, 75);
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_film_that_marks_each_packet_as_a_key_frame_is_cut_at_the_real_ones() {
    let (_dir, film) = source(
        &format!("{PICTURE} -s 128x96 -c:v h263 -g 36 -q:v 2"),
        "film.3gp",
    );
    // Without this list, each packet is a key frame.
    rename_box(&film, b"stss", b"free");
    let chunks = transcode_with(&film, "").plan.chunks;
    let starts: Vec<u32> = chunks.iter().map(|chunk| chunk.first_frame).collect();
    assert_eq!(starts, [0, 36, 72]);
}

/// Firefox ends its recordings in this way.
#[test]
#[ignore = "needs ffmpeg"]
fn a_last_frame_of_one_millisecond_is_kept() {
    let times = "-vf settb=1/1000,setpts=N*N*N/9+N*31 -fps_mode passthrough -enc_time_base 1/1000";
    let args = format!(
        "{PICTURE} -frames:v 50 {times} -c:v libvpx -deadline realtime -b:v 1M -bsf:v setts=duration=0 -live 1"
    );
    let (_dir, film) = source(&args, "film.webm");
    // The element with the usual duration of a frame gets an unknown ID.
    let mut bytes = std::fs::read(&film).unwrap();
    if let Some(at) = bytes[..500].windows(3).position(|id| id == b"\x23\xe3\x83") {
        bytes[at + 2] += 1;
    }
    std::fs::write(&film, bytes).unwrap();
    for preset in ["ultrafast", "medium"] {
        let plan = transcode_with(&film, &format!("--preset {preset}")).plan;
        assert_eq!((plan.frames, plan.last_frame_us), (50, 1000));
    }
}

/// Newer versions of ffmpeg take the size of the blocks of FLAC from the first one, which has 10 samples here.
#[test]
#[ignore = "needs ffmpeg"]
fn the_picture_can_start_just_before_the_end_of_a_block_of_sound() {
    let args = format!(
        "-itsoffset 0.023 {SHORT} -f lavfi -i sine=r=44100:d=0.4 -fps_mode passthrough -enc_time_base:v 1/1000 \
         -preset ultrafast -c:a pcm_s16le"
    );
    let (dir, plain) = source(&args, "plain.mkv");
    let film = dir.path().join("film.mkv");
    let name = plain.display();
    make(
        &format!(
            "-itsoffset 0.023 -i {name} -i {name} -map 0:v -map 1:a -c copy -bsf:v setts=ts=PTS-STARTPTS+23"
        ),
        &film,
    );
    assert_eq!(transcode_with(&film, "").plan.origin_us, 23_000);
}

#[test]
#[ignore = "needs ffmpeg"]
fn unusual_tags_for_colors_and_views_do_not_fail_a_flat_film() {
    let x264 = "-c:v libx264 -preset ultrafast";
    let bt709 = "-vf setparams=colorspace=bt709 -colorspace bt709";
    for (options, name) in [
        (format!("{x264} -metadata:s:v stereo_mode=mono"), "mono.mkv"),
        (
            format!("{x264} -bsf:v h264_metadata=colour_primaries=0:transfer_characteristics=0"),
            "reserved.ts",
        ),
        (
            format!("{x264} -bsf:v h264_metadata=transfer_characteristics=9"),
            "logarithmic.ts",
        ),
        (
            format!("{x264} -bsf:v h264_metadata=matrix_coefficients=8"),
            "ycgco.ts",
        ),
        (
            format!("-c:v libvpx -deadline realtime -b:v 1M {bt709}"),
            "browser.webm",
        ),
        (
            format!("-c:v mjpeg -q:v 2 -movflags write_colr {bt709}"),
            "camera.mov",
        ),
    ] {
        let (_dir, film) = source(&format!("{SHORT} {options}"), name);
        transcode_with(&film, "--drop none");
    }
}

use super::*;
use crate::ffmpeg::streams::Video;
use crate::film::appearance::Appearance;
use proptest::prelude::*;

/// A film whose last frame is displayed as long as the others.
fn contents(time_base: &str, frame_rate: &str, frames: &[i64], packets: &[Packet]) -> Contents {
    let (first, last) = (frames.first().unwrap_or(&0), frames.last().unwrap_or(&0));
    Contents {
        streams: Streams {
            video: Video {
                width: 320,
                height: 180,
                time_base: time_base.parse().unwrap(),
                frame_rate: frame_rate.parse().unwrap(),
                appearance: Appearance::default(),
            },
            pictures: 1,
            audio: Vec::new(),
            subtitles: Vec::new(),
            has_captions: false,
            covers: Vec::new(),
            attachments: Vec::new(),
            tags: Vec::new(),
            video_tags: [].into(),
            properties: [].into(),
            chapters: Vec::new(),
            codec: "h264".to_owned(),
            origin: [].into(),
            missing_tracks: Vec::new(),
            has_other_audio: false,
            has_other_subtitles: false,
            changes_header: false,
            pixel_format: String::new(),
        },
        frames: frames.to_vec(),
        incomplete: 0,
        end: last + (last - first) / (frames.len() as i64 - 1).max(1),
        packets: packets.to_vec(),
        untimed: false,
        lead_in: 0,
        has_no_times: false,
        has_equal_times: false,
        from_packets: false,
        audio: Vec::new(),
        decoded_sounds: Vec::new(),
        cues: Vec::new(),
        skipped_s: 0.0,
        damage: Vec::new(),
        ends_abruptly: false,
    }
}

/// Groups of pictures as an encoder lays them down: `I P b b P b b …`, closed or open.
fn film(groups: usize, size: usize, open: bool, tick: i64) -> (Vec<i64>, Vec<Packet>) {
    let mut packets = Vec::new();
    for group in 0..groups {
        let first = (group * size) as i64;
        let mut frame = |at: i64, key| {
            packets.push(Packet {
                pts: Some(at * tick),
                key,
            });
        };
        frame(first, true);
        if open && group > 0 {
            // The two frames before the key frame are stored behind it.
            frame(first - 2, false);
            frame(first - 1, false);
        }
        let end = first + size as i64 - if open && group + 1 < groups { 2 } else { 0 };
        for at in first + 1..end {
            frame(at, false);
        }
    }
    let mut frames: Vec<i64> = packets.iter().filter_map(|p| p.pts).collect();
    frames.sort_unstable();
    (frames, packets)
}

#[test]
fn cuts_closed_groups_without_overlap() {
    let (frames, packets) = film(10, 25, false, 3600);
    let plan = plan(&contents("1/90000", "25/1", &frames, &packets), None, &[]).unwrap();
    assert_eq!(plan.chunks.len(), 10);
    assert_eq!(plan.length_us, 10_000_000);
    for pair in plan.chunks.windows(2) {
        assert_eq!(pair[0].end_packet, Some(pair[1].first_packet));
    }
}

#[test]
fn the_last_chunks_are_shorter_unless_their_length_is_set() {
    let (frames, packets) = film(120, 25, false, 1);
    let film = contents("1/25", "25/1", &frames, &packets);
    let seconds = |wanted| -> Vec<u32> {
        let chunks = plan(&film, wanted, &[]).unwrap().chunks;
        chunks.iter().map(|chunk| chunk.frames / 25).collect()
    };
    assert_eq!(seconds(None)[27..], [3, 3, 2, 1, 1, 1, 1]);
    assert_eq!(seconds(Some(4)), [4; 30]);
}

#[test]
fn lets_a_chunk_of_an_open_group_reach_to_the_end_of_the_next_group() {
    let (frames, packets) = film(4, 25, true, 3600);
    let plan = plan(
        &contents("1/90000", "25/1", &frames, &packets),
        Some(1),
        &[],
    )
    .unwrap();
    let keys: Vec<u32> = (0..packets.len() as u32)
        .filter(|at| packets[*at as usize].key)
        .collect();
    assert_eq!(plan.chunks.len(), 4);
    assert_eq!(plan.chunks[0].end_packet, Some(keys[2]));
    assert_eq!(plan.chunks[1].end_packet, Some(keys[3]));
    assert_eq!(
        plan.chunks[2].end_packet, None,
        "the last group ends with the file"
    );
}

#[test]
fn prefers_a_near_scene_cut_to_a_key_frame() {
    let (frames, packets) = film(6, 25, false, 1);
    let film = contents("1/25", "25/1", &frames, &packets);
    let chunks = plan(&film, Some(1), &[10, 30, 140]).unwrap().chunks;
    let starts: Vec<u32> = chunks.iter().map(|chunk| chunk.first_frame).collect();
    assert_eq!(starts, [0, 30, 75, 100, 140]);
    assert_eq!(chunks[0].end_packet, Some(50));
    assert_eq!((chunks[1].first_packet, chunks[1].lead_us), (25, 200_000));
}

#[test]
fn numbers_the_frames_of_a_constant_rate_that_a_container_rounded_to_milliseconds() {
    let frames: Vec<i64> = (0..240)
        .map(|n| (f64::from(n) * 1001.0 / 24.0).round() as i64)
        .collect();
    let packets: Vec<Packet> = frames
        .iter()
        .enumerate()
        .map(|(n, pts)| Packet {
            pts: Some(*pts),
            key: n % 24 == 0,
        })
        .collect();
    let plan = plan(
        &contents("1/1000", "24000/1001", &frames, &packets),
        None,
        &[],
    )
    .unwrap();
    assert_eq!(plan.constant_rate, "24000/1001".parse().ok());
    assert_eq!(plan.chunks[1].start_us, 1_001_000);
    assert_eq!(plan.length_us, 10_010_000);
}

#[test]
fn keeps_the_times_of_a_variable_rate() {
    let frames = [0, 10, 50, 60, 300, 310];
    let packets = frames.map(|pts| Packet {
        pts: Some(pts),
        key: pts == 0 || pts == 300,
    });
    let plan = plan(&contents("1/100", "10/1", &frames, &packets), Some(1), &[]).unwrap();
    assert_eq!(plan.constant_rate, None);
    assert_eq!(plan.chunks[1].start_us, 3_000_000);
    assert_eq!(plan.chunks[0].length_us, 3_000_000);
    assert_eq!(plan.chunks[1].guard_us, 1_200_000);
}

#[test]
fn the_last_frame_keeps_its_duration_at_a_constant_rate() {
    let (frames, packets) = film(1, 25, false, 1);
    let mut held = contents("1/25", "25/1", &frames, &packets);
    assert_eq!(plan(&held, None, &[]).unwrap().length_us, 1_000_000);
    held.end = 24 + 100;
    let plan = plan(&held, None, &[]).unwrap();
    assert_eq!(
        (plan.constant_rate.is_some(), plan.last_frame_us),
        (true, 4_000_000)
    );
    assert_eq!(plan.chunks[0].length_us, 4_960_000);
}

#[test]
fn rejects_films_without_frames_or_with_repeated_times() {
    let film = |frames| contents("1/25", "25/1", frames, &[]);
    assert_eq!(plan(&film(&[]), None, &[]), Err(PlanError::Empty));
    assert_eq!(plan(&film(&[0, 1, 1]), None, &[]), Err(PlanError::Time(2)));
}

proptest! {
    /// Whatever the groups and scenes, the chunks cover every frame once, in order and without a gap in time.
    #[test]
    fn chunks_cover_the_film_exactly(
        groups in 1_usize..30,
        size in 3_usize..40,
        open: bool,
        tick in 1_i64..5000,
        seconds in proptest::option::of(1_u32..20),
        scenes in proptest::collection::btree_set(1_usize..600, 0..20),
    ) {
        let (frames, packets) = film(groups, size, open, tick);
        let base = format!("1/{}", tick * 25);
        let plan = plan(&contents(&base, "25/1", &frames, &packets), seconds, &Vec::from_iter(scenes)).unwrap();
        let mut frame = 0;
        let mut time = 0;
        for chunk in &plan.chunks {
            prop_assert_eq!(chunk.first_frame, frame);
            prop_assert_eq!(chunk.start_us, time);
            prop_assert!(chunk.frames > 0);
            frame += chunk.frames;
            time += chunk.length_us;
        }
        prop_assert_eq!(frame as usize, frames.len());
        prop_assert_eq!(time, plan.length_us);
        // Every frame of a chunk is in the chunk's file.
        for chunk in &plan.chunks {
            let end = chunk.end_packet.map_or(packets.len(), |at| at as usize);
            let file: Vec<i64> =
                packets[chunk.first_packet as usize..end].iter().filter_map(|p| p.pts).collect();
            let first = chunk.first_frame as usize;
            for pts in &frames[first..first + chunk.frames as usize] {
                prop_assert!(file.contains(pts));
            }
        }
    }
}

#[test]
fn the_jitter_of_an_iphone_is_no_constant_rate() {
    let rate = |frames: &[i64], time_base: &str| {
        constant_rate(frames, time_base.parse().unwrap(), "30/1".parse().unwrap())
    };
    assert!(rate(&[0, 20, 40, 60], "1/600").is_some());
    assert!(rate(&[0, 33, 67, 100], "1/1000").is_some());
    assert_eq!(rate(&[0, 20, 41, 60], "1/600"), None);
}

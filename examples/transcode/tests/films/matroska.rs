//! The parts of Matroska that ffmpeg 5.1 neither writes nor reports are kept or refused too.

use crate::fixture::{SHORT, loses, refusal, show, source, transcode_with};
use std::fs;
use std::path::{Path, PathBuf};
use transcode::film::appearance::Crop;

fn element(id: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let id = id.to_be_bytes().into_iter().skip_while(|it| *it == 0);
    let size = (1 << 56 | content.as_ref().len() as u64).to_be_bytes();
    [&Vec::from_iter(id), &size[..], content.as_ref()].concat()
}

fn parent<const N: usize>(id: u32, children: [Vec<u8>; N]) -> Vec<u8> {
    element(id, Vec::from_iter(children.into_iter().flatten()))
}

fn tag(name: &str, value: &str) -> Vec<u8> {
    parent(0x67c8, [element(0x45a3, name), element(0x4487, value)])
}

/// Returns a chapter that starts after `id` tenths of a second, and has a title in each language.
fn chapter(id: u8, titles: &[(&str, &str)], further: Vec<u8>) -> Vec<u8> {
    let start = (u64::from(id - 1) * 100_000_000).to_be_bytes();
    let titles = (titles.iter())
        .flat_map(|(it, title)| parent(0x80, [element(0x85, title), element(0x437c, it)]));
    let (id, start) = (element(0x73c4, [id]), element(0x91, start));
    parent(0xb6, [id, start, titles.collect(), further])
}

/// The further elements of a film with 160×96 pixels in VP9.
#[derive(Default)]
struct Film {
    options: &'static str,
    track: Vec<u8>,
    video: Vec<u8>,
    block: Vec<u8>,
    editions: Vec<u8>,
    files: Vec<u8>,
    /// They are after the frames, so only the index leads to them.
    tags: Vec<u8>,
}

impl Film {
    fn write(self) -> (tempfile::TempDir, PathBuf) {
        let args = format!(
            "{SHORT} -c:v libvpx-vp9 -deadline realtime -g 1 {}",
            self.options
        );
        let (dir, frames) = source(&args, "frames.ivf");
        let frames = fs::read(frames).unwrap();
        let (mut rest, mut cluster) = (&frames[32..], element(0xe7, [0]));
        while let Some((head, data)) = rest.split_first_chunk::<12>() {
            let frame;
            (frame, rest) =
                data.split_at(u32::from_le_bytes(*head.first_chunk().unwrap()) as usize);
            let time = (u16::from(head[4]) * 40).to_be_bytes();
            let block = element(0xa1, [&[0x81][..], &time, &[0], frame].concat());
            cluster.extend(parent(0xa0, [block, self.block.clone()]));
        }
        let video = parent(
            0xe0,
            [element(0xb0, [160]), element(0xba, [96]), self.video],
        );
        let [number, uid, kind] = [0xd7, 0x73c5, 0x83].map(|id| element(id, [1]));
        let duration = element(0x23_e383, 40_000_000_u32.to_be_bytes());
        let codec = element(0x86, "V_VP9");
        let track = parent(
            0xae,
            [number, uid, kind, duration, codec, video, self.track],
        );
        let length = element(0x4489, 400_f32.to_be_bytes());
        let middle = [
            parent(0x1549_a966, [element(0x7ba9, "Pilot"), length]),
            element(0x1654_ae6b, track),
            element(0x1043_a770, self.editions),
            element(0x1941_a469, self.files),
            element(0x1f43_b675, cluster),
        ]
        .concat();
        let index = |position: usize| {
            let id = element(0x53ab, 0x1254_c367_u32.to_be_bytes());
            let position = element(0x53ac, position.to_be_bytes());
            element(0x114d_9b74, parent(0x4dbb, [id, position]))
        };
        let index = index(index(0).len() + middle.len());
        let segment = parent(
            0x1853_8067,
            [index, middle, element(0x1254_c367, self.tags)],
        );
        let header = element(0x1a45_dfa3, element(0x4282, "matroska"));
        let film = dir.path().join("film.mkv");
        fs::write(&film, [header, segment].concat()).unwrap();
        (dir, film)
    }
}

/// Returns the color in each corner of the first picture of a film that has a red, a green, a blue and a white quarter.
fn corners(film: &Path) -> String {
    let mut command = crate::fixture::program("ffmpeg");
    command.args(["-v", "error", "-i"]).arg(film);
    let options = "-frames:v 1 -vf format=gbrp,scale=8:8:flags=area -pix_fmt rgb24 -f rawvideo -";
    let pixels = command.args(options.split(' ')).output().unwrap().stdout;
    let color = |at: usize| match [0, 1, 2].map(|it| pixels[at * 3 + it] > 100) {
        [true, false, false] => 'r',
        [false, true, false] => 'g',
        [false, false, true] => 'b',
        [true, true, true] => 'w',
        _ => '?',
    };
    [0, 7, 56, 63].map(color).iter().collect()
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_crop_and_the_rotation_are_applied() {
    // Black margins of 32 columns on the left and 32 lines at the bottom.
    let options = "-vf drawbox=c=black:t=fill,drawbox=32:0:64:32:red:fill,drawbox=96:0:64:32:lime:fill,\
                   drawbox=32:32:64:32:blue:fill,drawbox=96:32:64:32:white:fill";
    let crop = [element(0x54cc, [32]), element(0x54aa, [32])].concat();
    let display = |width, height| [element(0x54b0, [width]), element(0x54ba, [height])].concat();
    let pose = |yaw: f32, roll: f64| {
        let (yaw, roll) = (yaw.to_be_bytes(), roll.to_be_bytes());
        parent(0x7670, [element(0x7673, yaw), element(0x7675, roll)])
    };
    for (video, size, expected) in [
        ([crop.clone(), display(160, 96)], "128 64 1:1", "rgbw"),
        ([crop.clone(), display(4, 1)], "128 64 2:1", "rgbw"),
        ([crop.clone(), pose(0.0, 90.0)], "64 128 1:1", "gwrb"),
        ([crop, pose(180.0, -90.0)], "64 128 1:1", "wgbr"),
        ([vec![], pose(0.0, 180.0)], "160 96 1:1", "??g?"),
    ] {
        let film = Film {
            options,
            video: video.concat(),
            ..Film::default()
        };
        let (_dir, film) = film.write();
        let work = transcode_with(&film, "");
        let seen = show(&work.film(), "stream=width,height,sample_aspect_ratio");
        assert_eq!((&*seen, &*corners(&work.film())), (size, expected));
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn the_margins_are_removed_once_also_from_larger_pictures() {
    let filter = Crop::new([160, 96], [0, 8, 0, 8]).unwrap().filter();
    for (size, expected) in [("320:192", "320 176"), ("160:80", "160 80")] {
        let args = format!("{SHORT} -vf scale={size},{filter} -frames:v 1");
        let (_dir, film) = source(&args, "picture.png");
        assert_eq!(show(&film, "stream=width,height"), expected);
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn repeated_tags_levels_and_languages_are_kept() {
    let level = |number| element(0x63c0, element(0x68ca, [number]));
    let actor = |name, role| {
        let (key, role) = (element(0x45a3, "ACTOR"), tag("CHARACTER", role));
        parent(0x67c8, [key, element(0x4487, name), role])
    };
    let key = parent(0x67c8, [element(0x45a3, "KEY"), element(0x4485, [1, 2, 3])]);
    let track = element(0x63c0, element(0x63c5, [1]));
    let tags = [
        parent(
            0x7373,
            [
                level(50),
                actor("A", "X"),
                actor("B", "Y"),
                key,
                tag("TITLE", "Episode"),
            ],
        ),
        parent(0x7373, [level(60), tag("PART_NUMBER", "2")]),
        parent(0x7373, [level(70), tag("TITLE", "Series")]),
        parent(0x7373, [track, tag("LENS", "wide"), tag("LENS", "long")]),
    ];
    let titles = [("gle", "One"), ("ger", "Eins")];
    let film = Film {
        track: element(0x22_b59d, "pt-BR"),
        editions: element(0x45b9, chapter(1, &titles, vec![])),
        tags: tags.concat(),
        ..Film::default()
    };
    let (_dir, film) = film.write();
    for package in ["mp4", "mkv"] {
        let work = transcode_with(&film, &format!("--package {package}"));
        for (entries, expected) in [
            ("format_tags=title,track", "Pilot"),
            ("format_tags=ACTOR", "A; B"),
            ("format_tags=ACTOR/CHARACTER", "A: X; B: Y"),
            ("format_tags=KEY", "AQID"),
            ("format_tags=OTHER_TITLE", "Episode"),
            ("format_tags=SEASON/PART_NUMBER", "2"),
            ("format_tags=COLLECTION/TITLE", "Series"),
            ("chapter_tags=title", "One"),
        ] {
            assert_eq!(show(&work.film(), entries), expected, "{package}");
        }
        let all = show(&work.film(), "format_tags:stream_tags:chapter_tags");
        for value in ["wide; long", "por", "pt-BR", "Eins", "gle"] {
            assert!(all.contains(value), "{package}: {all}");
        }
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn repeated_tags_of_attached_files_and_covers_are_kept() {
    let (_dir, picture) = source("-f lavfi -i color=s=32x32 -frames:v 1", "a.png");
    let file = |id, name, media_type, data: &[u8]| {
        let (id, name) = (element(0x46ae, [id]), element(0x466e, name));
        parent(
            0x61a7,
            [name, element(0x4660, media_type), element(0x465c, data), id],
        )
    };
    let files = [
        file(1, "cover.png", "image/png", &fs::read(picture).unwrap()),
        file(2, "a.ttf", "font/ttf", b"a font"),
    ];
    let artists = |id, [first, second]: [&str; 2]| {
        let target = element(0x63c0, element(0x63c6, [id]));
        parent(
            0x7373,
            [target, tag("ARTIST", first), tag("ARTIST", second)],
        )
    };
    let film = Film {
        files: files.concat(),
        tags: [artists(1, ["A", "B"]), artists(2, ["C", "D"])].concat(),
        ..Film::default()
    };
    let (_dir, film) = film.write();
    let work = transcode_with(&film, "--package mkv");
    let seen = show(&work.film(), "stream_tags=filename,ARTIST");
    assert_eq!(seen, "a.ttf C; D cover.png A; B");
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_cover_with_the_wrong_media_type_is_refused_with_advice() {
    let args = format!(
        "{SHORT} -preset ultrafast -attach DIR/cover.png -metadata:s:t mimetype=image/jpeg"
    );
    let (_dir, film) = source(&args, "film.mkv");
    assert!(refusal(&film, "").contains("wrong media type; remove it"));
}

#[test]
#[ignore = "needs ffmpeg"]
fn a_language_with_a_region_selects_its_track_and_is_in_the_playlist() {
    let args = format!(
        "{SHORT} -f lavfi -i sine=d=0.4 -map 0 -map 1 -map 1 -preset ultrafast -c:a flac -metadata:s:a language=por \
         -metadata:s:a:0 LANGUAGE_BCP47=pt-PT -metadata:s:a:1 LANGUAGE_BCP47=pt-BR"
    );
    let (_dir, film) = source(&args, "film.mkv");
    let work = transcode_with(&film, "--package hls --audio pt-BR");
    let master = fs::read_to_string(work.film().join("master.m3u8")).unwrap();
    assert_eq!(master.matches("TYPE=AUDIO").count(), 1, "{master}");
    assert!(master.contains(r#"LANGUAGE="pt-BR""#), "{master}");
}

#[test]
#[ignore = "needs ffmpeg"]
fn chapters_that_are_more_than_one_list_are_refused() {
    let plain = |id| chapter(id, &[("eng", "Part")], vec![]);
    let edition = |further| parent(0x45b9, [plain(1), further]);
    let default = parent(0x45b9, [element(0x45db, [1]), plain(2), plain(4)]);
    for (editions, starts) in [
        ([edition(plain(3)), default].concat(), "0.100000 0.300000"),
        (edition(element(0x45dd, [1])), "0.000000"),
        (edition(chapter(2, &[], plain(3))), "0.000000 0.100000"),
        (edition(chapter(2, &[], element(0x98, [1]))), "0.000000"),
    ] {
        let film = Film {
            editions,
            ..Film::default()
        };
        let (_dir, film) = film.write();
        assert!(refusal(&film, "--drop none").contains("add --drop chapter-structure"));
        let work = transcode_with(&film, "--drop chapter-structure --package mkv");
        assert_eq!(show(&work.film(), "chapter=start_time"), starts);
    }
}

#[test]
#[ignore = "needs ffmpeg"]
fn data_next_to_the_frames_is_refused() {
    let hdr_10_plus = [&b"\xb5\0\x3c\0\x01\x04\x01\x40"[..], &[0; 64]].concat();
    let pq = element(0x55b0, element(0x55ba, [16]));
    for (video, id, name, description) in [
        (pq, 4, "dynamic-hdr", "dynamic HDR"),
        (vec![], 2, "data", "data"),
    ] {
        let mapping = parent(0x41e4, [element(0x41f0, [id]), element(0x41e7, [id])]);
        let more = parent(0xa6, [element(0xee, [id]), element(0xa5, &hdr_10_plus)]);
        let film = Film {
            video,
            track: [element(0x55ee, [4]), mapping].concat(),
            block: element(0x75a1, more),
            ..Film::default()
        };
        let (_dir, film) = film.write();
        loses(&film, name, description);
    }
}

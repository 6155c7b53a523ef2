//! The payloads, plans and manifests of film jobs, which the transcoder reads from the queue and from the blob store, and
//! the output of ffprobe, which contains the texts and numbers of the film.

use super::targets::{numbered, select};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::LazyLock;
use transcode::ffmpeg::Tools;
use transcode::film::plan_film;
use transcode::film::settings::Settings;
use transcode::item::{Contract, ENCODE, PACKAGE, SUMMARY_FILE, run};

const VIDEO: &str = r#"{"width":161,"height":96,"time_base":"1/25","frame_rate":"25/1","appearance":{"rgb":false,"deep":true,"range":"pc",
    "matrix":"bt709","transfer":null,"primaries":null,"pixel_shape":"16/15","fields":"top_first",
    "hdr":{"display":null,"light":[1000,400],"needs_dolby_vision":false},
    "orientation":{"transposed":true,"mirrored":false,"flipped":true}}}"#;
const CHUNK: &str = r#"{"frames":1,"first_frame":0,"start_us":0,"length_us":40000,"lead_us":0,"file_us":0,"guard_us":20000,
    "first_packet":0,"end_packet":1}"#;
const RECIPE: &str = r#""time_base":"1/25","constant_rate":"25/1","settings":{"package":"hls","quality":{"ssim":0.9}},
    "renditions":[{"rung":{"lines":96,"kbps":100},"width":96,"height":162,"fields":null}]"#;
const MANIFEST: &str = r#"{"payload":{"kind":"extras"},"inputs":[{"uri":"a/summary.json","path":"DIR/summary.json"}]}
{"payload":{"kind":"audio","source":{"index":0,"origin_us":0}},"inputs":[{"uri":"audio.m4a","path":"DIR/96p.mp4"}]}
{"payload":{"kind":"chunk","number":0,"frames":1,"encoded":[{"bytes":1,"tries":1}]},"inputs":[{"uri":"96p.mp4","path":"DIR/96p.mp4"}]}"#;

/// The payloads of a chunk and of the sound, the summary, the manifest, and an encoded chunk.
static FILES: LazyLock<[Vec<u8>; 5]> = LazyLock::new(|| {
    let recipe = format!(r#"{{"video":{VIDEO},{RECIPE}}}"#);
    let chunk =
        format!(r#"{{"kind":"chunk","number":0,"frames":1,"chunk":{CHUNK},"recipe":{recipe}}}"#);
    let audio = r#"{"kind":"audio","number":1,"kbps":160,"source":{"index":0,"origin_us":0}}"#;
    let summary = format!(
        r#"{{"plan":{{"streams":{{"video":{VIDEO},"pictures":1,"audio":[{{"tags":{{"language":"de"}}}}],"subtitles":[],
        "covers":[],"attachments":0,"tags":[["title","t"]],"chapters":[{{"start_us":0,"end_us":40000,"title":"a;b"}}]}},
        "frames":1,"origin_us":0,"length_us":40000,"time_base":"1/25","constant_rate":null,"last_frame_us":40000,
        "untimed":false,"chunks":[{CHUNK}]}},"recipe":{recipe},"encoded":[]}}"#
    );
    let boxed = |content: Vec<u8>, kind: &str| {
        let size = (content.len() as u32 + 8).to_be_bytes();
        [&size, kind.as_bytes(), &content].concat()
    };
    let entry = boxed(
        [vec![0; 78], boxed(vec![1, 100, 0, 30], "avcC")].concat(),
        "avc1",
    );
    let sizes = boxed([0, 0, 1].map(u32::to_be_bytes).concat(), "stsz");
    let table = [boxed([vec![0; 8], entry].concat(), "stsd"), sizes].concat();
    let part = ["stbl", "minf", "mdia", "trak", "moov"]
        .into_iter()
        .fold(table, boxed);
    [
        chunk.into(),
        audio.into(),
        summary.into(),
        MANIFEST.into(),
        part,
    ]
});

/// The properties of a film, and its packets and frames.
static OUTPUTS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let properties = r#"{"streams":[{"codec_type":"video","width":161,"height":96,"time_base":"1/25","avg_frame_rate":"25/1",
        "start_time":"0.0","duration":"0.12","nb_frames":"3","pix_fmt":"yuv420p","color_range":"pc","color_transfer":"smpte2084",
        "sample_aspect_ratio":"16:15","field_order":"tb","disposition":{"attached_pic":0},
        "side_data_list":[{"displaymatrix":"\n0: 0 65536 0\n1: -65536 0 0\n"}],"tags":{"timecode":"01:02:03:04"}},
        {"codec_type":"audio","tags":{"language":"de","DURATION":"00:00:00.12"}}],
        "format":{"format_name":"mpegts","duration":"0.12","size":"1880","tags":{"title":"t"}},
        "chapters":[{"start_time":"0.0","end_time":"0.1","tags":{"title":"a"}}],
        "frames":[{"side_data_list":[{"max_content":1000,"max_average":400},{"red_x":"34000/50000"}]}]}"#;
    let frames = "pts=0|flags=K_|pos=0|pts_time=0.0|duration_time=0.04\nbest_effort_timestamp=0|duration=1|interlaced_frame=1\n\
        pts=2|flags=__|pos=564\nbest_effort_timestamp=1|duration=1\npts=1|flags=K_\nbest_effort_timestamp=2|duration=N/A\n";
    [properties, frames].map(|text| text.as_bytes().to_vec())
});

/// A program in place of ffmpeg and ffprobe. It prints the output that is stored next to a film, or one frame.
static TOOLS: LazyLock<(tempfile::TempDir, Tools)> = LazyLock::new(|| {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let program: PathBuf = dir.path().join("ffmpeg");
    let script = "#!/bin/sh\nfor film; do :; done\ncase \"$*\" in *' json '*) exec cat \"$film.json\";; esac\n\
        [ ! -e \"$film.txt\" ] || exec cat \"$film.txt\"\necho 'pts_time=0|flags=K'\n";
    let written = fs::write(&program, script)
        .and_then(|()| fs::set_permissions(&program, fs::Permissions::from_mode(0o700)));
    written.expect("a writable directory");
    (dir, Tools::at(program.clone(), program))
});

pub(super) fn seeds() -> Vec<Vec<u8>> {
    numbered(FILES.iter())
}

pub(super) fn probe_seeds() -> Vec<Vec<u8>> {
    numbered(OUTPUTS.iter())
}

/// Plans a film for which ffprobe prints this output.
pub(super) fn probe(input: &[u8]) -> String {
    let (at, data) = select(input, OUTPUTS.len());
    let mut outputs = OUTPUTS.clone();
    outputs[at] = data.to_vec();
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, output) in ["film.json", "film.txt"].iter().zip(outputs) {
        fs::write(dir.path().join(name), output).expect("a writable directory");
    }
    let settings = Settings {
        accept_damage: true,
        ..Settings::default()
    };
    let plan = plan_film(&TOOLS.1, &dir.path().join("film"), &settings);
    let result = plan.map_or_else(
        |error| error.to_string(),
        |plan| format!("{} chunks", plan.chunks.len()),
    );
    result.replace(&dir.path().display().to_string(), "")
}

/// Runs an item with one of its files replaced.
pub(super) fn item(input: &[u8]) -> String {
    let (at, data) = select(input, FILES.len());
    let mut files = FILES.clone();
    files[at] = data.to_vec();
    let [chunk, audio, summary, manifest, part] = files;
    let (stage, payload) = match at {
        0 => (ENCODE, chunk),
        1 => (ENCODE, audio),
        _ => (PACKAGE, Vec::new()),
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = |name: &str, content: Vec<u8>| {
        let path = dir.path().join(name);
        fs::write(&path, content).expect("a writable directory");
        path
    };
    file(SUMMARY_FILE, summary);
    file("96p.mp4", part);
    fs::create_dir(dir.path().join("in")).expect("a writable directory");
    file("in/a", Vec::new());
    let manifest = String::from_utf8_lossy(&manifest).replace("DIR", &dir.path().to_string_lossy());
    let contract = Contract {
        job: String::new(),
        stage: stage.to_owned(),
        item: file("item.json", payload),
        inputs: dir.path().join("in"),
        outputs: dir.path().to_owned(),
        progress: None,
        manifest: Some(file("manifest.jsonl", manifest.into())),
        origin_stem: None,
    };
    let result =
        run(&TOOLS.1, &contract).map_or_else(|error| error.to_string(), |()| String::new());
    result.replace(&dir.path().display().to_string(), "")
}

//! Proves that `--sdr` gives the colors that the standards expect.

use crate::fixture::{make, program, show, transcode_with};
use std::path::Path;

/// The side of a patch of one color.
const SIDE: usize = 32;
/// The most by which a value of 255 differs, after two conversions to YCbCr and the encoding.
const TOLERANCE: u8 = 5;
/// The value with a hundredth of the light of the display.
const ONE_PERCENT: u8 = 37;

/// A color of the source as its signals of red, green and blue from 0 to 1, and the expected ones from 0 to 255.
type Patch = ([f64; 3], [u8; 3]);

/// Returns the signal for a value of 10 bits in the limited range.
fn signal(code: u16) -> f64 {
    f64::from(code - 64) / 876.0
}

/// Writes an HDR film with a row of patches.
fn write_patches(patches: &[Patch], options: &str, film: &Path) {
    let ycbcr = |[red, green, blue]: [f64; 3]| {
        // Table 6 of BT.2100.
        let luma = 0.2627 * red + 0.6780 * green + 0.0593 * blue;
        let [cb, cr] = [(blue - luma) / 1.8814, (red - luma) / 1.4746];
        [64.0 + 876.0 * luma, 512.0 + 896.0 * cb, 512.0 + 896.0 * cr]
    };
    let mut bytes = Vec::new();
    for plane in 0..3 {
        let row = patches
            .iter()
            .flat_map(|(color, _)| [ycbcr(*color)[plane].round() as u16; SIDE]);
        let row: Vec<u8> = row.flat_map(u16::to_le_bytes).collect();
        bytes.extend(row.repeat(SIDE));
    }
    let raw = film.with_extension("yuv");
    std::fs::write(&raw, bytes).unwrap();
    let size = format!("{}x{SIDE}", SIDE * patches.len());
    let input = format!(
        "-f rawvideo -pix_fmt yuv444p10le -s {size} -i {}",
        raw.display()
    );
    make(
        &format!("{input} {options} -pix_fmt yuv420p10le -c:v libx265"),
        film,
    );
}

fn assert_colors(transfer: &str, patches: &[Patch]) {
    let dir = tempfile::tempdir().unwrap();
    let source = dir.path().join("hdr.mp4");
    let colors = format!(
        "setparams=range=tv:colorspace=bt2020nc:color_primaries=bt2020:color_trc={transfer}"
    );
    let metadata = "master-display=G(8500,39850)B(6550,2300)R(35400,14600)WP(15635,16450)L(10000000,1):max-cll=1000,400";
    write_patches(
        patches,
        &format!("-vf {colors} -x265-params log-level=none:qp=1:{metadata}"),
        &source,
    );
    let work = transcode_with(&source, "--sdr --crf 1");
    let stated = "stream=pix_fmt,color_space,color_transfer,color_primaries";
    assert_eq!(show(&work.film(), stated), "yuv420p bt709 bt709 bt709");
    let side_data = show(
        &work.film(),
        "frame_side_data=side_data_type:stream_side_data=side_data_type",
    );
    assert!(
        !side_data.contains("Mastering") && !side_data.contains("light"),
        "{side_data}"
    );
    assert_eq!(work.verify_with_verdicts().1.passed, Some(true));

    let mut decoder = program("ffmpeg");
    decoder.args(["-v", "error", "-i"]).arg(work.film());
    decoder.args([
        "-vf",
        "scale=flags=accurate_rnd+full_chroma_int",
        "-pix_fmt",
        "rgb24",
        "-f",
        "rawvideo",
        "-",
    ]);
    let pixels = decoder.output().unwrap().stdout;
    for (at, (color, expected)) in patches.iter().enumerate() {
        let center = SIDE / 2 * SIDE * patches.len() + at * SIDE + SIDE / 2;
        let seen = &pixels[3 * center..][..3];
        // Next to a bright channel, the rounding of the source to 10 bits leaves a trace of light in a dark one.
        let is_near = |(seen, expected): (&u8, &u8)| {
            seen.abs_diff(*expected) <= TOLERANCE || *expected == 0 && *seen <= ONE_PERCENT
        };
        assert!(
            seen.iter().zip(expected).all(is_near),
            "{transfer} {color:?}: {seen:?}, not {expected:?}"
        );
    }
}

/// BT.2408 gives the signals of black, of a gray card (table 1), and of reference white. SDR has that card at 42.5%, and white
/// leaves room for the highlights. The colors are the primaries of BT.709 among the bars of BT.2111, as bright as that white.
#[test]
#[ignore = "needs ffmpeg"]
fn gray_white_and_the_primaries_get_their_values_in_bt709() {
    const WHITE: u8 = 222;
    let patches = |white: f64, peak: f64, [red, green, blue]: [[u16; 3]; 3]| {
        [
            ([0.0; 3], [0; 3]),
            ([0.38; 3], [108; 3]),
            ([white; 3], [WHITE; 3]),
            ([peak; 3], [252; 3]),
            (red.map(signal), [WHITE, 0, 0]),
            (green.map(signal), [0, WHITE, 0]),
            (blue.map(signal), [0, 0, WHITE]),
        ]
    };
    let hlg = [[639, 269, 164], [512, 706, 296], [227, 147, 702]];
    assert_colors("arib-std-b67", &patches(0.75, 1.0, hlg));
    let pq = [[531, 351, 257], [474, 565, 368], [318, 236, 563]];
    assert_colors("smpte2084", &patches(0.58, 0.75, pq));
}

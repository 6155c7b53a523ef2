//! Measures encoded chunks against their source with the filters `ssim` and `psnr` of ffmpeg.

use crate::ffmpeg::{Failure, tool};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::process::Command;
use std::str::FromStr;

/// The quality of identical pictures, in dB. It replaces infinity, which JSON does not have.
const IDENTICAL_DB: f64 = 100.0;
/// The steps of CRF that gain 1 dB, with a margin so that one more try is usually enough.
const STEPS_PER_DB: f64 = 2.0;

/// The least quality of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// Structural similarity, below 1.
    Ssim(f64),
    /// Peak signal-to-noise ratio in dB.
    Psnr(f64),
}

/// The quality of a chunk over all planes. It is compared with the source in the size of its rendition.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quality {
    /// The mean structural similarity of its frames.
    pub ssim: f64,
    /// The peak signal-to-noise ratio of their mean squared error, in dB.
    pub psnr: f64,
}

impl Target {
    /// Whether the quality is at least this one.
    pub fn is_met(self, quality: Quality) -> bool {
        match self {
            Self::Ssim(least) => quality.ssim >= least,
            Self::Psnr(least) => quality.psnr >= least,
        }
    }

    /// Estimates the steps of CRF that are missing.
    pub fn missing_steps(self, quality: Quality) -> u32 {
        let missing_db = match self {
            Self::Ssim(least) => decibels(1.0 - least) - decibels(1.0 - quality.ssim),
            Self::Psnr(least) => least - quality.psnr,
        };
        (missing_db.clamp(0.0, IDENTICAL_DB) * STEPS_PER_DB).ceil() as u32 + 1
    }
}

impl FromStr for Target {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=').map(|(name, it)| (name, it.parse())) {
            Some(("ssim", Ok(value))) if 0.0 < value && value < 1.0 => Ok(Self::Ssim(value)),
            Some(("psnr", Ok(value))) if 0.0 < value && value < IDENTICAL_DB => {
                Ok(Self::Psnr(value))
            }
            _ => Err("write ssim=0.98 (between 0 and 1) or psnr=42 (between 0 and 100)"),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ssim(value) => write!(f, "ssim={value}"),
            Self::Psnr(value) => write!(f, "psnr={value}"),
        }
    }
}

/// Converts an error between 0 and 1 to dB.
fn decibels(error: f64) -> f64 {
    (-10.0 * error.log10()).min(IDENTICAL_DB)
}

/// Runs a command whose first input is the source, and whose other inputs are its renditions. `filters` turn the source
/// into the pictures that each encoder received. The source is decoded once.
pub fn measure(mut command: Command, filters: &[String]) -> Result<Vec<Quality>, Failure> {
    let graphs = filters.iter().zip(1..).map(|(filters, n)| {
        format!(
            "[0:V:0]{filters},split[a{n}][b{n}];[{n}:V:0][a{n}]ssim=shortest=1[c{n}];\
             [c{n}][b{n}]psnr=shortest=1,metadata=add:rendition:{n},metadata=print:file=-:direct=1"
        )
    });
    command
        .args(["-filter_complex", &graphs.collect::<Vec<_>>().join(";")])
        .args(["-an", "-fps_mode", "passthrough", "-f", "null", "-"]);
    // The frames, and the sums of their similarities and errors.
    let mut sums = vec![(0.0, 0.0, 0.0); filters.len()];
    let (mut ssim, mut psnr) = (0.0, 0.0);
    tool::lines(command, |line| {
        let (name, value) = line.split_once('=').unwrap_or_default();
        match (name, value.parse::<f64>()) {
            ("lavfi.ssim.All", Ok(value)) => ssim = value,
            ("lavfi.psnr.psnr_avg", Ok(value)) => psnr = value,
            ("rendition", Ok(number)) => {
                if let Some(sum) = sums.get_mut((number - 1.0) as usize) {
                    *sum = (sum.0 + 1.0, sum.1 + ssim, sum.2 + 10_f64.powf(-psnr / 10.0));
                }
            }
            _ => {}
        }
    })?;
    let mean = |(frames, ssim, error): (f64, f64, f64)| match frames > 0.0 {
        true => Ok(Quality {
            ssim: ssim / frames,
            psnr: decibels(error / frames),
        }),
        false => Err(Failure::machine("ffmpeg did not report the quality")),
    };
    sums.into_iter().map(mean).collect()
}

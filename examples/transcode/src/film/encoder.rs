//! The encoder that the user names instead of the usual one of the codec, and its options.

use serde::{Deserialize, Serialize};

/// The values of `--encoder` and `--encoder-option`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct EncoderChoice {}

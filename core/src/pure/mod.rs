//! Types and rules without clocks, randomness or I/O, on which state machines are built.

pub mod codec;
pub mod error;
pub mod fixed_words;
pub mod hash;
mod hint;
pub mod json_decoder;
pub mod lease;
pub mod machine;
pub mod metrics;
pub mod pressure;
pub mod table;
pub mod text;
pub mod types;
pub mod value;

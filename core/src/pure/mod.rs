//! Types and rules without clocks, randomness or I/O, on which state machines are built.

pub mod codec;
pub mod error;
pub mod hash;
mod hint;
#[doc(hidden)]
pub mod json_decoder;
pub mod lease;
#[doc(hidden)]
pub mod legacy;
pub mod machine;
pub mod metrics;
#[doc(hidden)]
pub mod pressure;
pub mod table;
pub mod text;
pub mod types;
#[doc(hidden)]
pub mod value;

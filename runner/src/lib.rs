#![doc = include_str!("../README.md")]

mod error;

// Only the programs and tests of Quorate use these modules. They can change in any version.
#[doc(hidden)]
pub mod agent;
#[doc(hidden)]
pub mod definition;
#[doc(hidden)]
pub mod hashes;
#[doc(hidden)]
pub mod inputs;
#[cfg(feature = "local")]
#[doc(hidden)]
pub mod local;
#[doc(hidden)]
pub mod results;
#[doc(hidden)]
pub mod run;

pub use error::{Error, ErrorKind};

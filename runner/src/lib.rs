#![doc = include_str!("../README.md")]

// Only the programs and tests of Quorate use these modules. They can change in any version.
#[doc(hidden)]
pub mod agent;
#[cfg(feature = "local")]
#[doc(hidden)]
pub mod local;

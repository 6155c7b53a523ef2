//! Switches for tests in the production code. Releases compile them out.

#[cfg(feature = "next-level")]
pub(crate) mod clock_offset;
#[cfg(feature = "next-level")]
pub mod next_level;
pub mod planted;

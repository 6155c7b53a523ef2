//! Progress of a command, which appends lines to `WORK_PROGRESS_FILE`. [`parse`] parses them, and [`tail`] follows the
//! file.

pub(crate) mod parse;
pub(crate) mod tail;

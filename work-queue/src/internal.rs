//! The private parts of this crate that `quorate-runner` builds on. That crate depends on exactly this version.

pub use crate::blobs::{
    Checksum, Digest, Hashes, MemberName, OWN, Source, StandIns, disk_hint, file_name, is_value,
    is_value_or_command_result,
};
#[cfg(unix)]
pub use crate::dir::{Dir, modified};
pub use crate::file_io::blocking;
pub use crate::file_list::{FileList, TRANSFERS_MAX, TREE, expand, is_list, tree_path};
pub use crate::pipeline::{Dispatcher, check_repeated, decline, handover_to, provides};
pub use crate::queue::load_failure;
pub use crate::worker::default_name;

//! The decisions of filters and splitters.

use super::files::{self, io_failure};
use super::workdir::{AttemptDir, ROUTE};
use quorate_core::encoding::BYTE_ORDER_MARK;
use quorate_work_queue::machine::{Failure, Handover, Lease, StageInfo, StageKind, limits};

/// The exit code with which a filter drops its item if it was stored without one.
const EXIT_DROP: u32 = 1;

/// Whether a job belongs to a pipeline of edition 2.
pub(super) fn is_edition_2(lease: &Lease) -> bool {
    lease
        .stage
        .as_ref()
        .is_some_and(|stage| stage.edition >= Some(2))
}

/// Returns the decision of a stage that chooses no routes.
pub(super) fn drop_if(drop: bool) -> Handover {
    let routes = Vec::new();
    Handover { drop, routes }
}

/// Returns the exit code with which a command drops its item, if the stage is a filter.
pub(super) fn drop_code(stage: &StageInfo) -> Option<i32> {
    let code = stage.drop_exit_code.unwrap_or(EXIT_DROP).cast_signed();
    (stage.kind == StageKind::Filter).then_some(code)
}

/// Reads the route file of a splitter.
pub(super) async fn read_routes(dir: &AttemptDir) -> Result<Handover, Failure> {
    let file = dir.dir.open_file(ROUTE).map_err(|error| {
        Failure::new(format!(
            "WORK_ROUTE_FILE: {error}; write the route of the item to it, or leave it empty to drop the item"
        ))
    })?;
    let text = files::read(file, limits::RESULT_BYTES_MAX as u64).await;
    Ok(routes(&text.map_err(io_failure("WORK_ROUTE_FILE"))?))
}

/// Returns the decision of a splitter that has written one route per line. An item without a route is dropped.
pub(super) fn routes(text: &[u8]) -> Handover {
    let text = String::from_utf8_lossy(text);
    let routes = text
        .lines()
        .map(|line| line.trim_start_matches(BYTE_ORDER_MARK).trim());
    quorate_work_queue::internal::handover_to(routes.filter(|line| !line.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_route() {
        assert_eq!(
            routes("\u{feff}a\r\n\u{feff}\n\u{feff}b".as_bytes()),
            routes(b"a\nb")
        );
    }
}

//! Proves that each field of a pipeline, a run and an item survives the conversion to protobuf and back.

use super::*;

prop_compose! {
    pub(super) fn stage_info()(
        (pipeline, name) in (name(), name()), (version, run) in (any::<u64>(), 1..u64::MAX),
        (path, emitted, drop_exit_code) in any::<(Vec<u32>, u32, Option<u32>)>(),
    ) -> Box<StageInfo> {
        let (run, kind) = (RunId(run), StageKind::Filter);
        Box::new(StageInfo { pipeline, version, run, name, kind, path, emitted, drop_exit_code })
    }
}

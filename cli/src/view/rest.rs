//! The types of the work queue that are printed as the REST API shows them.

use crate::output::Document;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::machine;
use serde::Serialize;

macro_rules! documents {
    ($($view:ty => $json:ty,)*) => {$(
        impl Document for $view {
            fn document(&self) -> impl Serialize {
                to_value(<$json>::from(self.clone()))
            }
        }
    )*};
}

documents! {
    machine::BatchView => api::Batch,
    machine::BlobStoreView => api::BlobStatus,
    machine::ChildView => api::BatchResult,
    machine::ItemView => api::RunItem,
    machine::JobView => api::Job,
    machine::PipelineView => api::Pipeline,
    machine::QueueEvent => api::Event,
    machine::QueueView => api::Queue,
    machine::RunView => api::Run,
    machine::ScheduleView => api::Schedule,
    machine::WorkerView => api::Worker,
}

pub(super) fn to_value(json: impl Serialize) -> serde_json::Value {
    // This cannot fail, because the documents contain only text keys and finite numbers.
    serde_json::to_value(json).unwrap_or_default()
}

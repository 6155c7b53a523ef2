//! Proves that REST and gRPC are equivalent, at a server and at a sidecar. Each scenario runs over each of them through
//! the same trait, and at the end both return the same jobs, queues and batches.

use crate::container::Container;
use quorate_queue_contract::scenarios::{self, Scenario, Wire, assert_protocols_agree};
use quorate_work_queue::service::QueueService;
use std::sync::Arc;

async fn check(scenario: Scenario, container: &Container, service: Arc<dyn QueueService>) {
    scenario(&Wire(service, Some(container.backend()))).await;
    assert_protocols_agree(container).await;
}

/// Makes three tests of a scenario.
macro_rules! tests {
    ($name:ident) => {
        mod $name {
            use super::*;

            #[tokio::test]
            async fn over_rest() {
                let container = Container::start(false).await;
                check(scenarios::$name, &container, Arc::new(container.rest())).await;
            }

            #[tokio::test]
            async fn over_rest_through_a_sidecar() {
                let container = Container::start(false).await;
                let sidecar = container.sidecar().await;
                check(scenarios::$name, &container, Arc::new(sidecar.rest())).await;
            }

            #[tokio::test]
            async fn over_grpc() {
                let container = Container::start(false).await;
                check(scenarios::$name, &container, Arc::new(container.client())).await;
            }
        }
    };
}

quorate_queue_contract::for_each_scenario!(tests);

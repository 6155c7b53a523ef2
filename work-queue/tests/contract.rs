//! Proves that REST and gRPC are equivalent, at a server and at a sidecar. Each scenario runs over each of them through
//! the same trait, and at the end both return the same jobs, queues and batches.

/// Makes three tests of each scenario.
macro_rules! scenarios {
    ($($(#[$doc:meta])* $name:ident($wire:ident) $body:block)*) => {$(
        mod $name {
            use super::*;

            $(#[$doc])*
            async fn scenario($wire: &Wire) $body

            async fn check(container: Container, wire: Wire) {
                scenario(&wire).await;
                assert_protocols_agree(&container).await;
            }

            #[tokio::test]
            async fn over_rest() {
                let container = Container::start(false).await;
                let wire = Wire(Arc::new(container.rest()), Some(container.backend()));
                check(container, wire).await;
            }

            #[tokio::test]
            async fn over_rest_through_a_sidecar() {
                let container = Container::start(false).await;
                let sidecar = container.sidecar().await;
                let wire = Wire(Arc::new(sidecar.rest()), Some(container.backend()));
                check(container, wire).await;
            }

            #[tokio::test]
            async fn over_grpc() {
                let container = Container::start(false).await;
                let wire = Wire(Arc::new(container.client()), Some(container.backend()));
                check(container, wire).await;
            }
        }
    )*};
}

mod scenarios;

//! Requests the *facts* of the other members, which `quorate doctor` evaluates. Reads the clocks of each member twice, so that
//! their rates can be compared.

use super::Peers;
use super::hello::Dialer;
use super::link::Link;
use crate::clock;
use futures::future::{join_all, try_join};
use quorate_proto::cluster::{Clocks, Facts};
use quorate_proto::peer::Purpose;
use std::time::Duration;

/// The time between the two readings. In this time, a clock whose rate is wrong by 1% drifts by 20 ms, which is longer than a
/// handshake takes in a local network.
pub(in crate::node) const CLOCK_INTERVAL: Duration = Duration::from_secs(2);

/// Reads the clocks of this node.
pub(in crate::node) fn own_clocks() -> Clocks {
    let before = clock::monotonic().0 / 1000;
    let wall_ms = clock::wall_ms();
    Clocks {
        wall_ms,
        monotonic_us: before,
        asked_us: before,
        answered_us: clock::monotonic().0 / 1000,
    }
}

/// Opens a connection, and returns it with the clocks in its handshake.
async fn connect(dialer: &Dialer, purpose: Purpose) -> Result<(Link, Clocks), String> {
    let asked_us = own_clocks().asked_us;
    let (link, response) = dialer.connect(purpose).await?;
    let clocks = Clocks {
        wall_ms: response.wall_ms,
        monotonic_us: response.monotonic_us,
        asked_us,
        ..own_clocks()
    };
    Ok((link, clocks))
}

async fn request(dialer: &Dialer) -> Result<Facts, String> {
    let (mut link, first) = connect(dialer, Purpose::Facts).await?;
    let later = async {
        tokio::time::sleep(CLOCK_INTERVAL).await;
        connect(dialer, Purpose::State).await
    };
    let facts = async {
        link.reader
            .next::<Facts>()
            .await
            .map_err(|reason| format!("sends no facts ({reason})"))
    };
    let (facts, (_, second)) = try_join(facts, later).await?;
    Ok(Facts {
        clocks: vec![first, second],
        ..facts
    })
}

impl Peers {
    /// Returns the facts of each other member, or the reason why there are none.
    pub(in crate::node) async fn facts(&self) -> Vec<Facts> {
        let dialers = Vec::from_iter(self.others().values().map(|peer| peer.dialer.clone()));
        let requests = dialers.into_iter().map(|dialer| async move {
            let facts = Box::pin(request(&dialer)).await;
            let facts = facts.unwrap_or_else(|failure| Facts {
                failure,
                ..Facts::default()
            });
            Facts {
                node_id: dialer.peer.0,
                ..facts
            }
        });
        join_all(requests).await
    }
}

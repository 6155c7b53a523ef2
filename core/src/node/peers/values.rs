//! Fetches values from other members, to repair a damaged file.

use super::Peers;
use super::hello::Dialer;
use super::link::Link;
use crate::codec;
use crate::log::Disk;
use crate::log::values::{COPY_BYTES_MAX, Found, ValueFiles};
use crate::machine::StateMachine;
use crate::node::Node;
use crate::types::NodeId;
use crate::value::{Block, Ranges};
use futures::FutureExt as _;
use quorate_proto::peer::{Purpose, ValuesRequest, ValuesResponse};
use std::time::Duration;

/// The time after which the next member is asked.
const TIMEOUT: Duration = Duration::from_secs(3);

impl Peers {
    /// Returns those of the wanted addresses that a peer has, or `None` if it does not respond.
    pub(in crate::node) async fn fetch_values(
        &self,
        peer: NodeId,
        wanted: &Ranges,
    ) -> Option<Found> {
        let dialer = self.peer(peer)?.dialer.clone();
        let fetching = Box::pin(request(&dialer, wanted));
        tokio::time::timeout(TIMEOUT, fetching).await.ok()?
    }
}

async fn request(dialer: &Dialer, wanted: &Ranges) -> Option<Found> {
    let (mut link, _) = dialer.connect(Purpose::Values).await.ok()?;
    let ranges = codec::encode(wanted).into();
    link.writer.send(ValuesRequest { ranges }).await.ok()?;
    let ValuesResponse {
        block,
        crc32,
        applied,
        entries,
    } = link.reader.next().await.ok()?;
    let block = Block::decode(&block)
        .ok()
        .filter(|_| crc32fast::hash(&block) == crc32);
    Some(
        block
            .map(|block| Found {
                block,
                entries,
                applied,
            })
            .unwrap_or_default(),
    )
}

/// Responds to one request.
pub(super) async fn serve<M: StateMachine, D: Disk>(
    node: &Node<M>,
    files: &ValueFiles<D>,
    mut link: Link,
) {
    let Ok(ValuesRequest { ranges }) = link.reader.next().await else {
        return;
    };
    let reading = async {
        let wanted = codec::decode::<Ranges>(&ranges).ok();
        let wanted = wanted.filter(|it| it.bytes() <= COPY_BYTES_MAX)?;
        let (own, files) = (node.in_memory().await?, files.clone());
        let found = node
            .shared
            .read_files(move || files.find(&own, &wanted))
            .await?;
        let mut encoded = Vec::new();
        found.block.encode_into(&mut encoded);
        Some(ValuesResponse {
            applied: found.applied,
            entries: found.entries,
            crc32: crc32fast::hash(&encoded),
            block: encoded.into(),
        })
    };
    let response = reading.map(Option::unwrap_or_default).boxed();
    // If this fails, the peer asks again.
    let _ = link.writer.send_all(response.into_stream()).await;
    link.close().await;
}

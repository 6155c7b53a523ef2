//! Fetches values from other members, to repair a damaged block.

use super::Peers;
use super::hello::Dialer;
use super::link::Link;
use crate::codec;
use crate::log::Disk;
use crate::log::values::{Reader, ValueFiles};
use crate::machine::StateMachine;
use crate::node::Node;
use crate::value::{Block, Ranges, Recent, Unreadable, ValueSource};
use futures::FutureExt as _;
use quorate_proto::peer::{Purpose, ValuesRequest, ValuesResponse};
use std::time::Duration;

/// The limit on the addresses in a request, which are those of one block.
const BYTES_MAX: usize = 1 << 20;

/// The time after which the next member is asked.
const TIMEOUT: Duration = Duration::from_secs(3);

impl Peers {
    /// Returns these values from the first member that has all of them.
    pub(in crate::node) async fn fetch_values(&self, wanted: &Ranges) -> Option<Block> {
        let dialers = Vec::from_iter(self.others().values().map(|peer| peer.dialer.clone()));
        for dialer in dialers {
            let fetching = Box::pin(request(&dialer, wanted));
            if let Ok(Some(block)) = tokio::time::timeout(TIMEOUT, fetching).await {
                return Some(block);
            }
        }
        None
    }
}

async fn request(dialer: &Dialer, wanted: &Ranges) -> Option<Block> {
    let (mut link, _) = dialer.connect(Purpose::Values).await.ok()?;
    let ranges = codec::encode(wanted).into();
    link.writer.send(ValuesRequest { ranges }).await.ok()?;
    let ValuesResponse { block, crc32 } = link.reader.next().await.ok()?;
    let block = Block::decode(&block)
        .ok()
        .filter(|_| crc32fast::hash(&block) == crc32);
    block.filter(|block| block.ranges() == wanted)
}

/// The values in the memory and in the files of this node.
struct MemoryAndFiles<D>(Recent, Reader<D>);

impl<D: Disk> ValueSource for MemoryAndFiles<D> {
    fn read(&mut self, address: u64) -> Result<&[u8], Unreadable> {
        self.0.get(address).map_or_else(|| self.1.read(address), Ok)
    }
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
        let wanted = codec::decode::<Ranges>(&ranges).ok()?;
        // Values move from the memory to the files, so the memory is read first.
        let recent = node.observe(|group, _| Some(group.values()?.recent().clone()));
        let own = MemoryAndFiles(recent.await??, files.view().scanner());
        let read = move || Block::read_all(own, &wanted, BYTES_MAX).next();
        let mut encoded = Vec::new();
        let block = node.shared.tasks.spawn_blocking(read).await.ok()??;
        block.ok()?.encode_into(&mut encoded);
        Some(ValuesResponse {
            crc32: crc32fast::hash(&encoded),
            block: encoded.into(),
        })
    };
    let response = reading.map(Option::unwrap_or_default).boxed();
    // If this fails, the peer asks again.
    let _ = link.writer.send_all(response.into_stream()).await;
    link.close().await;
}

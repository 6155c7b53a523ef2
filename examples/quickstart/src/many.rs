//! Enqueue many jobs per second: feed them to a producer, and then wait until all are stored.

use quorate_work_queue::Queue;

/// Enqueues the numbers below `count` and returns how many jobs were stored.
pub async fn many(queue: &Queue, count: u32) -> anyhow::Result<u64> {
    let producer = queue.producer("numbers")?;
    for number in 0..count {
        producer.feed(&number).await?;
    }
    Ok(producer.finish().await?)
}

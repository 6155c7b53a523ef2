//! Pass items through typed stages. The cluster hands each item to the next stage exactly once.

use quorate_work_queue::{Emitter, JobError, Pipeline, Queue};

/// Counts the letters in all words that have more than two.
pub async fn pipeline(queue: &Queue, lines: &[&str]) -> anyhow::Result<usize> {
    let pipeline = Pipeline::builder::<String>("letters")
        .flat_map("split", |line, mut words: Emitter<String>| async move {
            words.emit_all(line.split(' ').map(str::to_owned)).await
        })
        .map("measure", async |word, _| Ok::<_, JobError>(word.len()))
        .filter("long", async |len, _| Ok::<_, JobError>(len > 2))
        .reduce("sum", 10, async |lengths, _| {
            Ok::<_, JobError>(lengths.iter().map(|len| len.payload).sum())
        })
        .build()?;

    pipeline.apply(queue).await?;
    let workers = pipeline.spawn(queue, 4)?;
    let lines = lines.iter().map(ToString::to_string);
    let run = pipeline.start(queue, None, lines).await?;
    let sums = pipeline.results(queue, &run).await?;
    workers.stop().await?;
    Ok(sums.first().map_or(0, |sum| sum.payload))
}

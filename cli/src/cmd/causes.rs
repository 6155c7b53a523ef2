//! `quorate queue causes`: the failed jobs of a queue, grouped by their errors.

use crate::errors::Outcome;
use crate::output::Output;
use crate::view::CauseReport;
use clap::Args;
use quorate_work_queue::Queue;

#[derive(Debug, Args)]
pub(super) struct CausesOptions {
    /// The queue
    queue: String,
    /// Maximum number of causes; the jobs of the others are counted
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

impl CausesOptions {
    pub(super) async fn run(self, client: &Queue, output: Output) -> Outcome {
        let queue = client.inspect(&self.queue).await?;
        let causes = client.causes(&self.queue).await?;
        output.print(&CauseReport::new(queue, causes, self.limit as usize))
    }
}

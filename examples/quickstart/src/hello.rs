//! Push a task, process it, and read its output.

use quorate_work_queue::{Queue, Task, Workers};

#[derive(serde::Serialize, serde::Deserialize)]
struct Greet(String);

impl Task for Greet {
    const QUEUE: &'static str = "hello";
    type Output = String;
}

async fn greet(Greet(name): Greet) -> String {
    format!("hello {name}")
}

/// Returns the output of the worker for `name`.
pub async fn hello(queue: &Queue, name: &str) -> anyhow::Result<String> {
    let job = queue.push(&Greet(name.to_owned())).await?;
    let workers = Workers::new(queue).handle(greet).spawn()?;
    let greeting = job.wait().await;
    workers.stop().await?;
    Ok(greeting?)
}

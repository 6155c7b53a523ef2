//! Counts the words of each text in `in/`, and repeats only the jobs whose input or command has changed.
#![allow(clippy::print_stdout, reason = "an example of a command")]

use quorate_runner::{Error, Runner};

#[tokio::main]
async fn main() -> Result<(), Error> {
    // This program is also the supervisor of its commands.
    quorate_runner::init();

    let runner = Runner::local(".quorate").await?;
    let words = runner.run("words.toml").inputs("in/**/*.txt");
    let mut run = words.param("unit", "w").to("out").start().await?;
    while let Some(event) = run.next().await {
        println!("{event}");
    }
    let summary = run.finish().await?;
    println!("{} executed, {} cached", summary.executed, summary.cached);
    Ok(())
}

//! `make e2e` tests containers on the Docker engine of this host. It exits with 1 if a scenario fails.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command")]

use anyhow::bail;
use clap::Parser;
use quorate_containers::{Images, SCENARIOS, engine};
use std::process::ExitCode;

/// Start real containers, cause faults, and check every job
#[derive(Parser)]
struct Arguments {
    /// Tag of the images from `make images`
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"))]
    tag: String,
    /// Run only these scenarios
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// List the scenarios and run none
    #[arg(long)]
    list: bool,
}

#[tokio::main]
async fn main() -> anyhow::Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(unknown) = arguments
        .only
        .iter()
        .find(|name| SCENARIOS.iter().all(|scenario| scenario.name != **name))
    {
        bail!("there is no scenario {unknown}; see --list");
    }
    let chosen: Vec<_> = SCENARIOS
        .iter()
        .filter(|row| match arguments.only.as_slice() {
            // The attacks need optimized images and all processors, so `make soak` runs them alone.
            [] => arguments.list || row.name != "attacks",
            only => only.iter().any(|name| name == row.name),
        })
        .collect();
    if arguments.list {
        for scenario in chosen {
            println!("{:<16} {}", scenario.name, scenario.proves);
        }
        return Ok(ExitCode::SUCCESS);
    }
    match engine() {
        Ok(version) => println!("Docker engine {version}, images tagged {}", arguments.tag),
        Err(why) => bail!("no Docker engine is running: {why}"),
    }
    let images = Images { tag: arguments.tag };
    let mut failed = 0;
    let count = chosen.len();
    // The encoders need all processors, and no request may fail during the restart.
    let (alone, others): (Vec<_>, Vec<_>) = chosen
        .into_iter()
        .partition(|scenario| matches!(scenario.name, "rolling-restart" | "compose-transcode"));
    // The Compose files publish the same ports, so they run one after the other, in parallel with the other scenarios.
    let (compose, others): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|scenario| scenario.name.starts_with("compose"));
    let (ended, mut results) = tokio::sync::mpsc::unbounded_channel();
    for scenario in alone {
        let _ = ended.send((scenario, scenario.run(&images).await));
    }
    for lane in [compose, others] {
        let (images, ended) = (images.clone(), ended.clone());
        tokio::spawn(async move {
            for scenario in lane {
                let _ = ended.send((scenario, scenario.run(&images).await));
            }
        });
    }
    drop(ended);
    while let Some((scenario, ended)) = results.recv().await {
        let took = ended.took.as_secs_f64();
        match ended.result {
            Ok(found) => println!("test {} ... ok ({took:.1} s): {found}", scenario.name),
            Err(why) => {
                failed += 1;
                println!(
                    "test {} ... FAILED ({took:.1} s): {}\n{why}",
                    scenario.name, scenario.proves
                );
            }
        }
    }
    // The format of cargo, so that one sum covers all tests.
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "test result: {word}. {} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out",
        count - failed
    );
    Ok(if failed == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

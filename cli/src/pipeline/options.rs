//! The groups of flags that describe a run, and how they reach its builder.

use super::stage_options::StageOptions;
use crate::endpoint::EndpointFlags;
use crate::errors::{Failure, Outcome};
use crate::parse;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_runner::agent::Secrets;
use quorate_runner::inputs::Items;
use quorate_runner::local::SLOTS_MAX;
use quorate_runner::{Destination, Prune, ResumeOptions, RunBuilder};
use quorate_work_queue::queues::Name;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

/// The options that turn an input into an item.
#[derive(Debug, Args)]
pub(crate) struct ItemOptions {
    /// Payload of each item, with the placeholders of `quorate submit`; JSON, or any text
    #[arg(long, value_name = "TEMPLATE")]
    template: Option<String>,
    /// Label of each item, with placeholders, such as type={ext}; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::label)]
    label: Vec<(Arc<str>, Arc<str>)>,
}

impl ItemOptions {
    pub(crate) fn parse(&self) -> Outcome<Items> {
        Ok(Items::parse(self.template.as_deref(), &self.label)?)
    }

    pub(super) fn add_to(&self, mut run: RunBuilder) -> RunBuilder {
        if let Some(template) = &self.template {
            run = run.template(template);
        }
        for (key, value) in &self.label {
            run = run.label(key, value);
        }
        run
    }
}

/// The options that continue a run with the current commands.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Resume {
    /// Continue an unfinished run with the current commands, and retry its dead jobs; completed jobs are kept
    #[arg(long)]
    resume: bool,
    /// Like --resume, but also repeat this stage and the later ones
    #[arg(long, value_name = "STAGE")]
    from: Option<Name>,
}

impl Resume {
    pub(crate) fn options(&self) -> ResumeOptions {
        ResumeOptions {
            resume: self.resume,
            from: self.from.clone(),
        }
    }

    pub(super) fn add_to(&self, mut run: RunBuilder) -> RunBuilder {
        if self.resume {
            run = run.resume();
        }
        if let Some(stage) = &self.from {
            run = run.from(stage.as_str());
        }
        run
    }
}

#[derive(Debug, Args)]
pub(crate) struct CopyOptions {
    /// Copy the payloads and files of the results to this directory
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Put each result into the directory of its input, which is the default
    #[arg(long = "keep-paths")]
    _keep_paths: bool,
    /// Remove all old results, such as those of deleted inputs and of other parameters
    #[arg(long)]
    prune: bool,
    /// Like --prune, even if so many inputs are gone that a disk seems to be missing
    #[arg(long)]
    force_prune: bool,
}

impl CopyOptions {
    pub(super) fn destination(&self) -> Option<Destination> {
        let prune = match (self.force_prune, self.prune) {
            (true, _) => Prune::Forced,
            (_, true) => Prune::Checked,
            _ => Prune::No,
        };
        Some(Destination {
            dir: self.to.clone()?,
            prune,
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct LocalOptions {
    /// With --local: the jobs of each stage to execute concurrently; by default the number of cores, or as many as its resources allow
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(SLOTS_MAX)))]
    slots: Option<u16>,
    /// With --local: a resource of this host, such as gpu=2; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = NonEmptyStringValueParser::new())]
    provides: Vec<String>,
    /// With --local: pass this variable to the commands, with its present value or this one; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = parse::env())]
    env: Vec<(OsString, OsString)>,
    /// With --local: pass this variable to the commands, but keep it out of the cache key and mask it in logs; can be repeated
    #[arg(long, value_name = "NAME")]
    secret: Vec<OsString>,
    /// With --local: the container engine for images; by default the first of docker and podman that works
    #[arg(long, value_name = "PROGRAM")]
    engine: Option<OsString>,
    #[command(flatten)]
    endpoint: EndpointFlags,
}

impl LocalOptions {
    pub(super) fn stage_options(&self) -> StageOptions {
        StageOptions {
            env: !self.env.is_empty(),
            secret: !self.secret.is_empty(),
            stdout: false,
            engine: self.engine.is_some(),
            endpoint: self.endpoint.options(),
        }
    }

    pub(super) fn add_to(&self, mut run: RunBuilder) -> Outcome<RunBuilder> {
        run = run.provides(self.provides.join(" ").parse()?);
        if let Some(slots) = self.slots {
            run = run.slots(slots.into());
        }
        for (name, value) in &self.env {
            run = run.env(name, value);
        }
        let secrets = Secrets::from_environment(&self.secret).map_err(Failure::config)?;
        for (name, value) in secrets.variables() {
            run = run.secret(name, value);
        }
        if let Some(engine) = &self.engine {
            run = run.engine(engine);
        }

        let endpoint = self.endpoint.options();
        if endpoint.has_files {
            run = run.http_files();
        }
        if let Some(file) = endpoint.token_file {
            run = run.http_token_file(file);
        }
        if endpoint.no_backoff {
            run = run.http_no_backoff();
        }
        Ok(run)
    }
}

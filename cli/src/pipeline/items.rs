//! The options that turn an input into an item of a run.

use crate::errors::Outcome;
use crate::parse;
use clap::Args;
use quorate_runner::inputs::items::Items;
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
}

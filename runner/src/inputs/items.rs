//! Makes the items of a run from *inputs*, which are arguments, lines of stdin, or files.

use crate::error::{Error, Result};
use crate::hashes::key;
use crate::inputs::template::Text;
use crate::inputs::{Item as Input, Jobs, Template};
use quorate_work_queue::pipelines::Item;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Turns inputs into items.
#[derive(Default)]
pub struct Items {
    jobs: Jobs,
    labels: Vec<(Arc<str>, Text)>,
    /// A hash of the templates.
    pub(crate) hash: String,
}

impl Items {
    /// Parses the templates of the payload and of the labels.
    pub fn parse(template: Option<&str>, labels: &[(Arc<str>, Arc<str>)]) -> Result<Self> {
        let sorted: BTreeSet<_> = labels.iter().collect();
        let texts = sorted.iter().flat_map(|(name, value)| [&**name, &**value]);
        let texts: Vec<&[u8]> = texts.chain(template).map(str::as_bytes).collect();
        let hash = key("templates", &texts);
        let template = template.map(Template::parse).transpose();
        let labels = labels
            .iter()
            .map(|(key, value)| Ok((key.clone(), Text::parse(value)?)));
        Ok(Self {
            jobs: Jobs {
                template: template.map_err(Error::usage)?,
                ..Jobs::default()
            },
            labels: labels
                .collect::<Result<_, String>>()
                .map_err(Error::usage)?,
            hash,
        })
    }

    pub(crate) fn make(&self, input: &Input) -> Result<Item> {
        let jobs = self.jobs.make(std::slice::from_ref(input), None);
        let job = jobs.map_err(Error::usage)?.pop().unwrap_or_default();
        let mut item = Item::default();
        item.payload = job.payload;
        item.payload_is_json = job.payload_is_json;
        for (key, value) in &self.labels {
            let value = value
                .fill(input)
                .map_err(|error| Error::usage(format!("{}: {error}", input.origin())))?;
            item.labels.push((key.clone(), value.into()));
        }
        Ok(item)
    }
}

//! Makes the items of a run from *inputs*, which are arguments, lines of stdin, or files.

use crate::error::{Error, Result};
use crate::inputs::template::Text;
use crate::inputs::{Item as Input, Jobs, Selection, Source, Template, is_json, root_of};
use quorate_core::text::hex;
use quorate_work_queue::Item;
use sha2::{Digest as _, Sha256};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Turns inputs into items.
pub struct Items {
    jobs: Jobs,
    labels: Vec<(Arc<str>, Text)>,
}

impl Items {
    /// Parses the templates of the payload and of the labels.
    pub fn parse(template: Option<&str>, labels: &[(Arc<str>, Arc<str>)]) -> Result<Self> {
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
        })
    }

    pub fn make(&self, inputs: &[Input]) -> Result<Vec<Item>> {
        let jobs = self.jobs.make(inputs, None).map_err(Error::usage)?;
        let items = jobs.into_iter().zip(inputs).map(|(job, input)| {
            let mut item = Item::default();
            (item.payload, item.payload_is_json) = (job.payload, job.payload_is_json);
            item.inputs = job.inputs;
            for (key, value) in &self.labels {
                let value = value
                    .fill(input)
                    .map_err(|error| Error::usage(format!("{}: {error}", input.origin())))?;
                item.labels.push((key.clone(), value.into()));
            }
            Ok(item)
        });
        items.collect()
    }
}

/// Reads all inputs, in the order of the arguments. Each file occurs once, and comes with the root of its argument.
pub fn read(arguments: &[String], stdin: Option<Source>) -> Result<Vec<(Input, PathBuf)>, String> {
    let (mut selection, mut inputs) = (Selection::default(), Vec::<(Input, PathBuf)>::new());
    let read = |source: Source| {
        let items = source.items()?.map(|it| Ok((it?, PathBuf::new())));
        items.collect::<Result<Vec<_>, String>>()
    };
    for text in arguments {
        if is_json(text) && !Path::new(text).is_file() {
            inputs.extend(read(Source::Arguments(vec![text.clone()]))?);
        } else {
            let (files, root) = (selection.add(text)?.into_iter(), root_of(text));
            inputs.extend(files.map(|file| (Input::of_file(0, file), root.clone())));
        }
    }
    selection.finish()?;
    if let Some(source) = stdin {
        inputs.extend(read(source)?);
    }
    for (index, (input, _)) in inputs.iter_mut().enumerate() {
        input.index = u32::try_from(index).map_err(|_| "there are too many inputs")?;
    }
    Ok(inputs)
}

/// Returns a hash of the items in edition 1, in which a file counts with its path, size and modification time.
pub fn fingerprint(inputs: &[Input], items: &Items) -> Result<u64> {
    let mut hash = Sha256::new();
    for input in inputs {
        let item = items.make(std::slice::from_ref(input))?;
        let labels = item.iter().flat_map(|item| &item.labels);
        let parts = item.iter().map(|item| &item.payload[..]);
        let parts = parts.chain(labels.flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()]));
        let file = input.file.as_ref().map(|file| {
            let modified = file.path.metadata().and_then(|it| it.modified()).ok();
            let modified =
                modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
            format!(
                "{} {} {}",
                input.text,
                file.size,
                modified.unwrap_or_default().as_nanos()
            )
        });
        let parts = Vec::from_iter(parts.chain(file.as_ref().map(String::as_bytes)));
        hash.update(key("", &parts));
    }
    Ok(short_hash(hash))
}

/// Returns the first 64 bits of a hash.
pub fn short_hash(hash: Sha256) -> u64 {
    hash.finalize()
        .iter()
        .take(8)
        .fold(0, |all, byte| all << 8 | u64::from(*byte))
}

/// Returns the key `KIND-HASH` for these parts. The hash has 128 bits.
pub fn key(kind: &str, parts: &[&[u8]]) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    format!("{kind}-{}", hex(&hash.finalize()[..16]))
}

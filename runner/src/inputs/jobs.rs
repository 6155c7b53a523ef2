//! Makes a job from each *item*, which is an argument, a line of stdin, or a file.

use super::source::Item;
use super::template::{Template, Text};
use crate::input_time;
use bytes::Bytes;
use quorate_work_queue::machine::{BatchId, NewJob, limits};
use std::sync::Arc;

/// The options of the jobs.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// Template of the payload. Without one, the item is the payload.
    pub template: Option<Template>,
    /// Templates of the keys.
    pub dedupe: Option<Text>,
    pub concurrency_key: Option<Text>,
    pub fairness_key: Option<Text>,
    /// The fields that all jobs have in common.
    pub common: NewJob,
}

impl Jobs {
    /// Makes a job from each item. In a batch, the job has the index of the item.
    pub fn make(&self, items: &[Item], batch: Option<BatchId>) -> Result<Vec<NewJob>, String> {
        let job = |item| {
            self.one(item, batch)
                .map_err(|error| format!("{}: {error}", item.origin()))
        };
        items.iter().map(job).collect()
    }

    fn one(&self, item: &Item, batch: Option<BatchId>) -> Result<NewJob, String> {
        let (payload, payload_is_json) = match &self.template {
            Some(template) => template.fill(item)?,
            None => plain(item),
        };
        if payload.len() > limits::INLINE_BYTES_MAX {
            return Err(format!(
                "the payload is {} bytes but the limit is {}; write it to a file and submit the file with --glob",
                payload.len(),
                limits::INLINE_BYTES_MAX
            ));
        }
        let key = |text: &Option<Text>| {
            text.as_ref()
                .map(|text| text.fill(item).map(Arc::from))
                .transpose()
        };
        let mut job = self.common.clone();
        if job.sharing.is_some() {
            let sharing = job.sharing_mut();
            (sharing.concurrency_key, sharing.fairness_key) =
                (key(&self.concurrency_key)?, key(&self.fairness_key)?);
        }
        job.payload = payload;
        job.payload_is_json = payload_is_json;
        job.inputs = item
            .file
            .as_ref()
            .and_then(|file| file.blob.clone())
            .into_iter()
            .collect();
        if let Some(modified) = item.file.as_ref().and_then(|file| file.modified) {
            input_time::add(&mut job.labels, input_time::to_text(modified))?;
        }
        job.dedupe_key = key(&self.dedupe)?;
        job.batch = batch.map(|batch| (batch, item.index));
        Ok(job)
    }
}

/// Returns the payload of an item without a template, and whether it is JSON.
fn plain(item: &Item) -> (Bytes, bool) {
    match &item.file {
        Some(file) => {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let document = serde_json::json!({ "name": name, "path": item.text });
            (Bytes::from(document.to_string()), true)
        }
        None => (Bytes::copy_from_slice(item.text.as_bytes()), item.is_json),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inputs::source::File;
    use quorate_work_queue::machine::Blob;

    fn item(text: &str, is_json: bool) -> Item {
        Item {
            index: 4,
            text: text.to_owned(),
            is_json,
            file: None,
        }
    }

    fn jobs() -> Jobs {
        let mut common = NewJob::default();
        common.priority = 3;
        Jobs {
            template: None,
            dedupe: Some(Text::parse("k-{item}").unwrap()),
            concurrency_key: None,
            fairness_key: None,
            common,
        }
    }

    #[test]
    fn a_job_has_the_bytes_and_the_index_of_its_item_and_the_common_fields() {
        let made = jobs()
            .make(
                &[item("{\"a\": 1}", true), item("plain", false)],
                Some(BatchId(9)),
            )
            .unwrap();
        assert_eq!(&made[0].payload[..], b"{\"a\": 1}");
        assert!(made[0].payload_is_json && !made[1].payload_is_json);
        assert_eq!(made[1].dedupe_key.as_deref(), Some("k-plain"));
        assert_eq!(made[1].batch, Some((BatchId(9), 4)));
        assert_eq!(made[1].priority, 3);
    }

    #[test]
    fn a_file_is_an_input_and_its_name_the_payload() {
        let mut film = item("/in/a.mp4", false);
        let blob = Blob {
            uri: "file:///store/a.mp4".into(),
            sha256: "".into(),
            size: 7,
        };
        film.file = Some(File {
            path: "/in/a.mp4".into(),
            size: 7,
            blob: Some(blob.clone()),
            ..File::default()
        });
        let made = jobs().make(&[film], None).unwrap();
        assert_eq!(made[0].inputs, [blob]);
        assert_eq!(
            &made[0].payload[..],
            br#"{"name":"a.mp4","path":"/in/a.mp4"}"#
        );
        assert!(made[0].payload_is_json);
    }

    #[test]
    fn the_error_for_a_large_payload_names_its_item() {
        let long = "x".repeat(limits::INLINE_BYTES_MAX + 1);
        let error = jobs().make(&[item(&long, false)], None).unwrap_err();
        assert!(
            error.contains("item 4") && error.contains("--glob"),
            "{error}"
        );
    }
}

//! Chooses the path of each file and payload among the results of a run.

use super::record::{Maker, NO_INPUT, Payload};
use super::scope::Scope;
use crate::agent::ResultItem;
use crate::results::RunResults;
use crate::results::download::{self, Content};
use crate::results::download::{payload_name, payload_of};
use quorate_work_queue::pipelines::PipelineSpec;
use quorate_work_queue::queues::Name;
use std::collections::{BTreeMap, BTreeSet};

/// A file that the directory should have.
pub(super) struct ResultFile<'a> {
    pub(super) path: String,
    /// A path below the root, or [`NO_INPUT`].
    pub(super) input: &'a str,
    /// The index of its result.
    pub(super) index: u32,
    pub(super) content: Content<'a>,
    /// Empty until it is known.
    pub(super) sha256: String,
    pub(super) maker: Maker,
}

/// Where a result comes from.
#[derive(PartialEq, Eq)]
pub(super) enum Origin {
    /// The file with this path below the root.
    File(String),
    /// The directory with this path below the root.
    Directory(String),
    /// Any other input.
    Payload(Payload),
    /// All inputs of the run.
    All,
}

impl Origin {
    /// Returns the input that the claims on its files have.
    pub(super) fn input(&self) -> &str {
        match self {
            Self::File(name) | Self::Directory(name) => name,
            Self::Payload(_) | Self::All => NO_INPUT,
        }
    }

    /// Returns the maker of the files that a stage has written for it.
    pub(super) fn maker(&self, stage: &Name, scope: &Scope) -> Maker {
        Maker {
            stage: stage.clone(),
            params: scope.params.clone(),
            run_ms: scope.run_ms,
            options: scope.options.clone(),
            inputs: matches!(self, Self::All).then(|| scope.inputs.clone()),
            payload: match self {
                Self::Payload(payload) => Some(payload.clone()),
                _ => None,
            },
        }
    }
}

/// Returns the stages that combine all inputs, and the later ones.
pub(super) fn combined_stages(spec: &PipelineSpec) -> BTreeSet<&Name> {
    let combining = spec
        .stages
        .iter()
        .filter(|it| it.kind.combines() && it.by.is_none());
    let later = combining.flat_map(|it| spec.stages.iter().zip(spec.stages_from(Some(&it.name))));
    later
        .filter_map(|(stage, is_later)| is_later.then_some(&stage.name))
        .collect()
}

/// Names the payload and the files of each item.
pub(super) fn wanted<'a>(
    run: &'a RunResults,
    origins: &'a [Origin],
    scope: &Scope,
) -> Vec<ResultFile<'a>> {
    let mut wanted = Vec::new();
    for (index, ((ResultItem { stage, item, .. }, files), origin)) in
        (0..).zip(run.items.iter().zip(&run.files).zip(origins))
    {
        let suffix = payload_name(item);
        let whole = (suffix.to_owned(), &item.payload[..]);
        let has_only_payload = files.iter().all(|file| Content::File(file).is_value());
        let ((name, payload), prefix) = match origin {
            Origin::Payload(_) => (whole, Some(index)),
            Origin::Directory(_) | Origin::All if has_only_payload => (whole, None),
            _ => (payload_of(item, files, suffix), None),
        };
        let input = origin.input();
        let dir = match origin {
            Origin::Directory(name) => format!("{name}/"),
            _ => input[..start_of_name(input)].to_owned(),
        };
        let named = download::named((&name, payload), files, prefix);
        wanted.extend(named.map(|(name, content)| ResultFile {
            path: format!("{dir}{name}"),
            input,
            index,
            content,
            sha256: String::new(),
            maker: origin.maker(stage, scope),
        }));
    }
    number_payloads(&mut wanted);
    if !run.spec.is_edition_2() {
        index_equal_paths(&mut wanted);
    }
    wanted
}

fn start_of_name(path: &str) -> usize {
    path.rfind('/').map_or(0, |slash| slash + 1)
}

/// Adds the index of its result to each file whose path another one has too. The commands of a stored pipeline without an
/// edition rely on that.
fn index_equal_paths(wanted: &mut [ResultFile<'_>]) {
    let mut uses = BTreeMap::<String, usize>::new();
    for file in wanted.iter() {
        *uses.entry(file.path.clone()).or_default() += 1;
    }
    for file in wanted.iter_mut().filter(|file| uses[&file.path] > 1) {
        let start = start_of_name(&file.path);
        file.path.insert_str(start, &format!("{:06}-", file.index));
    }
}

/// Numbers the payloads of one input that have the same name, such as emitted lines. No command can choose their names.
fn number_payloads(wanted: &mut [ResultFile<'_>]) {
    let mut groups = BTreeMap::<_, Vec<&mut String>>::new();
    for file in wanted.iter_mut().filter(|file| file.content.is_value()) {
        groups
            .entry((file.input, file.path.clone()))
            .or_default()
            .push(&mut file.path);
    }
    for group in groups.into_values().filter(|it| it.len() > 1) {
        for (number, path) in group.into_iter().enumerate() {
            let start = start_of_name(path);
            path.insert_str(start, &format!("{number:06}-"));
        }
    }
}

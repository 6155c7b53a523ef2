//! Assembles the state of a built-in merger for one request. An option that the definition does not use adds no layer.

use super::concat::Concat;
use super::count::Count;
use super::document::Document;
use super::each::Each;
use super::first::First;
use super::fold::{Fold, Limited, Room};
use super::frame::Role;
use super::group_by::GroupBy;
use super::histogram::Histogram;
use super::json_merge::JsonMerge;
use super::majority::Majority;
use super::min_max::MinMax;
use super::no_content::SkipNoContent;
use super::optional::Optional;
use super::sum::SumFold;
use super::top_k::TopK;
use super::unmerged::Unmerged;
use super::{MergeAccumulator, MergeRequest, MergeSpec, Merger, Page, Pointer};
use std::cmp::Ordering;

/// A built-in merger.
#[derive(Clone, Debug)]
pub struct Builtin {
    spec: MergeSpec,
    reads_json: bool,
}

impl Builtin {
    /// Returns `None` for a merge container.
    pub(super) fn new(spec: &MergeSpec) -> Option<Self> {
        Some(Self {
            reads_json: spec.fold(None, 0)?.reads_json(),
            spec: spec.clone(),
        })
    }

    fn state(&self, merge_bytes: usize, page: Option<&Page>) -> Box<dyn MergeAccumulator> {
        let fold = self.spec.fold(page, merge_bytes);
        let fold = fold.expect("a Builtin is created only from a specification that has a fold");
        let dropped = page.map(|page| page.dropped.clone()).unwrap_or_default();
        let ignored: Vec<Pointer> = self.spec.ignored().chain(&dropped).cloned().collect();
        let fold = match self.spec.merged_pointers(&*fold, page) {
            Some(merged) => {
                let keeps_others = self.spec.keeps_others();
                let needs_all_rows = page.is_none() && self.spec.needs_all_rows();
                Box::new(Unmerged::new(
                    fold,
                    merged,
                    ignored.clone(),
                    keeps_others,
                    needs_all_rows,
                ))
            }
            None => fold,
        };
        let fold = match self.spec.without_ignore() {
            // These choose a whole answer, which may be one without content.
            MergeSpec::First(_) | MergeSpec::Majority(_) => fold,
            _ => Box::new(SkipNoContent::new(fold)),
        };
        Box::new(Limited {
            fold,
            merge_bytes,
            dropped,
            ignored,
        })
    }
}

impl Merger for Builtin {
    fn init(&self, merge_bytes: usize) -> Box<dyn MergeAccumulator> {
        self.state(merge_bytes, None)
    }

    fn init_for(
        &self,
        merge_bytes: usize,
        request: &MergeRequest<'_>,
    ) -> Box<dyn MergeAccumulator> {
        self.state(merge_bytes, request.page)
    }

    fn accepts(&self) -> &'static str {
        if self.reads_json {
            "application/json"
        } else {
            "*/*"
        }
    }
}

/// The value that a merger reads from each answer.
struct Input<'a> {
    source: &'a Pointer,
    result: &'a Pointer,
    is_optional: bool,
}

impl MergeSpec {
    /// Returns the initial state of the merger. Returns `None` for a merge container, which keeps its own state.
    pub(super) fn fold(&self, page: Option<&Page>, merge_bytes: usize) -> Option<Box<dyn Fold>> {
        let room = Room::new(merge_bytes);
        let fold = self.without_ignore().part(self, page, room)?;
        if self.keeps_others() {
            return Some(Box::new(Document::new(fold, Role::Kept, page, room)));
        }
        let mut inputs = self.parts().iter().filter_map(Self::input);
        if inputs.any(|input| input.source == input.result && input.result.has_index())
            || page.is_some_and(Page::is_described)
        {
            return Some(Box::new(Document::new(fold, Role::Omitted, page, room)));
        }
        Some(fold)
    }

    fn part(&self, whole: &Self, page: Option<&Page>, room: Room) -> Option<Box<dyn Fold>> {
        let fold: Box<dyn Fold> = match self {
            Self::Concat(options) => Box::new(Concat::new(options.clone())),
            Self::TopK(options) => {
                let page = page.filter(|_| whole.paged().any(|paged| paged == options));
                let echo = page.and_then(|page| whole.echo_of_limit(page));
                Box::new(TopK::new(options.clone(), page, echo.cloned()))
            }
            Self::Sum(options) => Box::new(SumFold::new(options.pointer.clone())),
            Self::Min(options) => Box::new(MinMax::new(options.pointer.clone(), Ordering::Less)),
            Self::Max(options) => Box::new(MinMax::new(options.pointer.clone(), Ordering::Greater)),
            Self::Count(options) => Box::new(Count::new(options.clone())),
            Self::Histogram(options) => Box::new(Histogram::new(options.clone())),
            Self::GroupBy(options) => Box::new(GroupBy::new(options.clone(), room)),
            Self::Json(options) => Box::new(JsonMerge::new(*options)),
            Self::First(options) => Box::new(First::new(*options)),
            Self::Majority(options) => Box::new(Majority::new(options.clone())),
            Self::Each(parts) => {
                let parts = parts
                    .iter()
                    .filter(|part| !part.is_first() && !part.is_ignore());
                let parts: Option<Vec<_>> =
                    parts.map(|part| part.part(whole, page, room)).collect();
                Box::new(Each { parts: parts? })
            }
            Self::Ignore(_) => Box::new(Each { parts: Vec::new() }),
            Self::Http(_) | Self::Grpc(_) => return None,
        };
        let skips_null = matches!(self, Self::Sum(_) | Self::Min(_) | Self::Max(_));
        Some(
            match self.input().filter(|input| input.is_optional || skips_null) {
                Some(input) => Box::new(Optional::new(
                    fold,
                    input.source,
                    input.result,
                    input.is_optional,
                )),
                None => fold,
            },
        )
    }

    /// Whether the result has the members on which the shards agree.
    fn keeps_others(&self) -> bool {
        matches!(self.without_ignore(), Self::Each(parts) if parts.iter().any(Self::is_first))
    }

    /// Whether the result is wrong if a leaf cuts its list. `top_k` expects that, and `sum` reads a total.
    fn needs_all_rows(&self) -> bool {
        let reads_rows = |part: &Self| match part {
            Self::Concat(_) | Self::GroupBy(_) => true,
            Self::Count(options) => !options.answers,
            Self::Histogram(options) => options.values.is_some(),
            _ => false,
        };
        let parts = self.parts();
        parts.iter().any(reads_rows) && !parts.iter().any(|part| matches!(part, Self::TopK(_)))
    }

    /// Returns the only merger beside `ignore`, which can thus be one of whole bodies. Otherwise, returns this merger.
    fn without_ignore(&self) -> &Self {
        let mut mergers = self.parts().iter().filter(|part| !part.is_ignore());
        // In `each`, "first" keeps the common members, unless whole answers may be lost.
        let is_whole = |only: &Self| !only.is_first() || self.ignored().any(Pointer::is_root);
        match (mergers.next(), mergers.next()) {
            (Some(only), None) if self.parts().len() > 1 && is_whole(only) => only,
            _ => self,
        }
    }

    /// Returns the pointers that the mergers read or write. Returns `None` if an answer has no other members that could be lost.
    fn merged_pointers(&self, fold: &dyn Fold, page: Option<&Page>) -> Option<Vec<Pointer>> {
        let sources = self.parts().iter().filter_map(|part| match part {
            Self::Count(options) if options.answers => None,
            Self::Count(options) => options.of.as_ref().or(Some(&options.pointer)),
            _ => part.input().map(|input| input.source),
        });
        let mut merged: Vec<&Pointer> = sources.collect();
        if merged.is_empty() && !self.keeps_others() || merged.iter().any(|source| source.is_root())
        {
            return None;
        }
        let derived = page
            .iter()
            .flat_map(|page| page.pages.iter().chain(&page.more));
        let written = derived
            .map(|member| &member.pointer)
            .chain(fold.result_pointers());
        for pointer in written {
            if !pointer.is_root() && !merged.contains(&pointer) {
                merged.push(pointer);
            }
        }
        Some(merged.into_iter().cloned().collect())
    }

    /// Returns the member in which a leaf may repeat its limit, unless the definition has another use for it.
    fn echo_of_limit<'a>(&self, page: &'a Page) -> Option<&'a Pointer> {
        let echo = page.echoes.first()?;
        let results = self
            .parts()
            .iter()
            .filter_map(Self::input)
            .map(|input| input.result);
        let is_used = results
            .chain(&page.dropped)
            .any(|used| used.overlaps(&echo.pointer));
        (echo.is_declared || !is_used).then_some(&echo.pointer)
    }

    fn is_first(&self) -> bool {
        matches!(self, Self::First(_))
    }

    /// Returns `None` for mergers of whole bodies, and for `count`, which has a result even without values.
    fn input(&self) -> Option<Input<'_>> {
        let (source, result, is_optional) = match self {
            Self::Concat(it) => (None, it.pointer.as_ref()?, it.optional),
            Self::TopK(it) => (None, &it.pointer, it.optional),
            Self::Sum(it) | Self::Min(it) | Self::Max(it) => (None, &it.pointer, it.optional),
            Self::Histogram(it) => (it.values.as_ref(), &it.pointer, it.optional),
            Self::GroupBy(it) => (None, &it.pointer, it.optional),
            _ => return None,
        };
        Some(Input {
            source: source.unwrap_or(result),
            result,
            is_optional,
        })
    }

    /// Returns the JSON pointers at which the mergers write their results.
    pub(crate) fn result_pointers(&self) -> Vec<Pointer> {
        let fold = self.fold(None, 0);
        fold.iter()
            .flat_map(|fold| fold.result_pointers())
            .cloned()
            .collect()
    }
}

//! Samples the CPU time of processes, each with all its descendants.

use super::curve::{Curve, Span, now_s};
use crate::demo::bench::processor_s;
use crate::demo::family;
use std::collections::{BTreeMap, BTreeSet};

/// A process and its descendants.
struct Tree {
    root: i32,
    used_s: f64,
    curve: Curve,
}

pub(super) struct Meter {
    trees: BTreeMap<String, Tree>,
    /// The processes that ran before this one started any. To skip them makes a sample cheap.
    strangers: BTreeSet<i32>,
    sampled_s: f64,
}

impl Meter {
    /// Returns a meter for processes that are started later.
    pub(super) fn new() -> Self {
        Self {
            trees: BTreeMap::new(),
            strangers: family::parents().into_keys().collect(),
            sampled_s: now_s(),
        }
    }

    pub(super) fn watch(&mut self, name: &str, process: u32) {
        let tree = Tree {
            root: process.cast_signed(),
            used_s: 0.0,
            curve: Curve::default(),
        };
        self.trees.insert(name.to_owned(), tree);
    }

    pub(super) fn sample(&mut self) {
        let parents = family::parents_except(&self.strangers);
        let end_s = now_s();
        for tree in self.trees.values_mut() {
            // A parent is read before its children. A child that it reaps in between is thus missed until the next sample,
            // and is never counted twice.
            let own_s = processor_s(tree.root);
            let descendants = family::descendants(tree.root, &parents);
            let used_s = own_s + descendants.into_iter().map(processor_s).sum::<f64>();
            if used_s > tree.used_s {
                tree.curve.add(Span {
                    start_s: self.sampled_s,
                    end_s,
                    cpu_s: used_s - tree.used_s,
                });
                tree.used_s = used_s;
            }
        }
        self.sampled_s = end_s;
    }

    /// Returns the curve for each name.
    pub(super) fn finish(self) -> BTreeMap<String, Curve> {
        let trees = self.trees.into_iter();
        trees.map(|(name, tree)| (name, tree.curve)).collect()
    }
}

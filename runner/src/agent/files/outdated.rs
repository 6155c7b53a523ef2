//! Recognizes the entries of the cache in which an earlier version has lost or misplaced outputs. Their keys are unchanged, because
//! the other entries of the same stage are right.

use super::outputs::RESULT;
use crate::order;
use quorate_work_queue::internal::{OWN, is_value};
use quorate_work_queue::machine::{Blob, Completion, Item, StageKind};

/// Whether a job would now pass on something else than this entry with its emitted `items`, or would fail.
pub(in crate::agent) fn is_outdated(
    kind: StageKind,
    emits: bool,
    entry: &Completion,
    items: &[Item],
) -> bool {
    // The standard output of a command can be a value.
    let has_outputs = !entry.outputs.iter().all(is_value);
    if kind.filters_or_routes() {
        return has_outputs;
    }
    let is_dropped = entry.handover.as_ref().is_some_and(|done| done.drop);
    if !emits && !is_dropped && items.is_empty() {
        return false;
    }
    let files = items.iter().flat_map(|item| &item.inputs);
    let paths: Vec<&str> = files.filter_map(old_item_path).collect();
    has_outputs || paths.iter().any(|path| is_result(path)) || is_in_wrong_order(&paths)
}

/// Returns the path below `items/` of a file that version 0.1.3 or an earlier one has emitted.
fn old_item_path(file: &Blob) -> Option<&str> {
    let parts: Vec<&str> = file.uri.strip_prefix(OWN)?.splitn(6, '/').collect();
    match parts[..] {
        [_, "jobs", _, token, "items", path] if !token.contains('.') => Some(path),
        _ => None,
    }
}

/// Whether a file of an emitted directory should have been its payload.
fn is_result(path: &str) -> bool {
    path.split_once('/').is_some_and(|(_, name)| name == RESULT)
}

/// Whether items are in the order of the bytes of their names, and that is not their natural order.
fn is_in_wrong_order(paths: &[&str]) -> bool {
    let mut names: Vec<&str> = paths
        .iter()
        .filter_map(|path| path.split('/').next())
        .collect();
    names.dedup();
    let mut sorted = names.clone();
    order::sort_names(&mut sorted);
    names.is_sorted() && names != sorted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob(name: &str) -> Blob {
        Blob {
            uri: format!("quorate/c/jobs/j/{name}").into(),
            sha256: "".into(),
            size: 0,
        }
    }

    #[test]
    fn only_entries_with_lost_or_misplaced_outputs_are_outdated() {
        use StageKind::{Filter, Map};
        for (kind, emits, outputs, items, expected) in [
            (Map, false, "7/a 7.tree/0/items/b", "", false),
            (Map, false, "7/index.html", "7/items/a", true),
            (Map, false, "", "7/items/a", false),
            (Filter, false, "", "", false),
            (Filter, false, "7/a", "", true),
            (Map, true, "", "", false),
            (Map, true, "7/partaa", "", true),
            (Map, true, "", "7/items/a 7/items/result.json", false),
            (Map, true, "", "7/items/a/result.json", true),
            (Map, true, "", "7.item-0/result.json", false),
            (Map, true, "", "7/items/p10 7/items/p2", true),
            (Map, true, "", "7/items/p2 7/items/p10 7/items/p1", false),
            (Map, true, "", "7.emitted/items/10 7.emitted/items/2", false),
        ] {
            let entry = Completion {
                outputs: outputs.split_whitespace().map(blob).collect(),
                ..Completion::default()
            };
            let item = |name| {
                let mut item = Item::default();
                item.inputs.push(blob(name));
                item
            };
            let emitted: Vec<Item> = items.split_whitespace().map(item).collect();
            let found = is_outdated(kind, emits, &entry, &emitted);
            assert_eq!(found, expected, "{kind} with [{outputs}] and [{items}]");
        }
    }
}

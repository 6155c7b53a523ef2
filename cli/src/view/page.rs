//! The first items of a list, which say so if there are more.

use super::Item;
use crate::advice::Adviser;
use crate::errors::Outcome;
use crate::output::{Document, Output, Render};
use crate::table::Table;
use serde::Serialize;
use std::ops::Not;

/// The items of a list up to `--limit`.
#[derive(Serialize)]
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    /// Whether the list has further items.
    #[serde(skip_serializing_if = "Not::not")]
    truncated: bool,
}

impl<T: Item> Page<T> {
    /// Calls `fetch` with the number of items to return. It asks for one more than `limit`, which shows whether the list ends.
    pub(crate) async fn read<E>(
        limit: u32,
        fetch: impl AsyncFnOnce(usize) -> Result<Vec<T>, E>,
    ) -> Result<Self, E> {
        let limit = limit as usize;
        let mut items = fetch(limit.saturating_add(1)).await?;
        let truncated = items.len() > limit;
        items.truncate(limit);
        Ok(Self { items, truncated })
    }

    /// Prints the items. If there are more, stderr gets a line that ends with `remedy`.
    pub(crate) fn print(&self, output: Output, remedy: &str) -> Outcome {
        output.print(self)?;
        if self.truncated {
            let shown = self.items.len();
            output.notice(format!(
                "The list has more than these {shown} items; {remedy}."
            ));
        }
        Ok(())
    }
}

impl<T: Item> Document for Page<T> {
    fn document(&self) -> impl Serialize {
        Page {
            items: self.items.iter().map(Document::document).collect(),
            truncated: self.truncated,
        }
    }
}

impl<T: Item> Render for Page<T> {
    fn table(&self, _: &Adviser) -> Table {
        T::list(&self.items)
    }
}

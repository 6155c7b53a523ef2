//! A full-text index in SQLite.
//!
//! The score of a hit is the number of times that the words occur in the document, divided by the square
//! root of the document's length. It depends only on the document. Scores that depend on how rare a word
//! is in the index, such as BM25, differ between shards and cannot be merged directly.

use crate::corpus::Document;
use anyhow::Result;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Documents that can be searched.
pub struct Searchable(Mutex<Connection>);

/// A document that matches.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hit {
    /// The name of the document.
    pub id: String,
    /// The score. Higher is better.
    pub score: f64,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SearchResult {
    /// The best hits, in descending order.
    pub hits: Vec<Hit>,
    /// Number of matching documents for each license.
    pub facets: BTreeMap<String, u64>,
    /// Number of matching documents.
    pub total: u64,
}

impl Searchable {
    /// Indexes documents in memory.
    pub fn build(documents: &[Document]) -> Result<Self> {
        let mut index = Connection::open_in_memory()?;
        index.execute_batch(
            "CREATE VIRTUAL TABLE documents USING fts5(id UNINDEXED, license UNINDEXED, body)",
        )?;
        let rows = index.transaction()?;
        let mut insert = rows.prepare("INSERT INTO documents VALUES (?, ?, ?)")?;
        for document in documents {
            insert.execute([&document.id, &document.license, &document.body])?;
        }
        drop(insert);
        rows.commit()?;
        Ok(Self(Mutex::new(index)))
    }

    /// Returns the best `k` documents that contain all the words.
    pub fn search(&self, words: &str, k: usize) -> Result<SearchResult> {
        let wanted: Vec<String> = tokens(words).collect();
        // The quotes prevent that a word is read as an operator of the query language.
        let query: String = wanted.iter().map(|word| format!("\"{word}\" ")).collect();
        let mut found = SearchResult::default();
        if wanted.is_empty() {
            return Ok(found);
        }
        let index = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rows =
            index.prepare("SELECT id, license, body FROM documents WHERE documents MATCH ?")?;
        let mut rows = rows.query([query])?;
        while let Some(row) = rows.next()? {
            let body: Vec<String> = tokens(row.get_ref(2)?.as_str()?).collect();
            let times = body.iter().filter(|token| wanted.contains(token)).count();
            let score = times as f64 / (body.len().max(1) as f64).sqrt();
            // JSON represents this number of digits exactly.
            let score = (score * 1e6).round() / 1e6;
            *found.facets.entry(row.get(1)?).or_default() += 1;
            found.total += 1;
            found.hits.push(Hit {
                id: row.get(0)?,
                score,
            });
        }
        found
            .hits
            .sort_by(|a, b| b.score.total_cmp(&a.score).then_with(|| a.id.cmp(&b.id)));
        found.hits.truncate(k);
        Ok(found)
    }
}

fn tokens(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|c: char| !c.is_alphanumeric());
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

//! What a merger knows of the client's request.

use super::{Pointer, SortField};
use crate::definition::DerivedMember;
use bytes::Bytes;
use http::{HeaderMap, Method};

/// The request of the client. Unlike the request to the leaves, it has the original limit and offset.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MergeRequest<'a> {
    /// The method.
    pub method: &'a Method,
    /// The path, without the query string.
    pub path: &'a str,
    /// The query string, without the question mark.
    pub query: &'a str,
    /// The headers. A merge container receives only those that the definition names.
    pub headers: &'a HeaderMap,
    /// The body. A merge container receives it only if the definition asks for it.
    pub body: &'a Bytes,
    /// The page that the merger has to cut, if the definition has `page`.
    pub page: Option<&'a Page>,
}

/// The page that a client has asked for. Each leaf returns its first [`Page::end`] elements.
#[derive(Clone, Debug)]
pub struct Page {
    /// The number of best elements to skip.
    pub offset: usize,
    /// The number of elements in the page.
    pub limit: usize,
    /// The client's order. If it is empty, that of the merger applies.
    pub(crate) order: Vec<SortField>,
    /// The echo of the limit, followed by those of the offset and the page number.
    pub(crate) echoes: Vec<Echo>,
    /// The members that describe only the page of a leaf.
    pub(crate) dropped: Vec<Pointer>,
    pub(crate) pages: Option<DerivedMember>,
    pub(crate) more: Option<DerivedMember>,
}

/// A member in which a leaf repeats a parameter of its request.
#[derive(Clone, Debug)]
pub(crate) struct Echo {
    pub(crate) pointer: Pointer,
    /// Whether the definition names the member. Otherwise, it is an echo only if its value is at most `sent`.
    pub(crate) is_declared: bool,
    /// The value that the leaves receive.
    pub(crate) sent: usize,
    /// The value of the client.
    pub(crate) asked: usize,
}

impl Page {
    /// Returns a page in the order of the merger.
    pub fn new(offset: usize, limit: usize) -> Self {
        Self {
            offset,
            limit,
            order: Vec::new(),
            echoes: Vec::new(),
            dropped: Vec::new(),
            pages: None,
            more: None,
        }
    }

    /// Returns the sum of the offset and the limit.
    pub fn end(&self) -> usize {
        self.offset.saturating_add(self.limit)
    }

    /// Whether the definition names members of the result that describe the page.
    pub(super) fn is_described(&self) -> bool {
        self.pages.is_some()
            || self.more.is_some()
            || self.echoes.iter().any(|echo| echo.is_declared)
    }
}

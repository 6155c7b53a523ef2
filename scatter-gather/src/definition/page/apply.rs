//! Finds the page and the order of a request, and derives the request for the leaves.

use super::parameters::{Given, Parameters, Place};
use super::{CountParameter, PageSpec, SortParameter};
use crate::definition::FanoutSpec;
use crate::definition::check::cut;
use crate::forward;
use crate::merge::{Echo, FIELDS_MAX, Page, Pointer, SortField, json};
use bytes::Bytes;
use http::Method;
use quorate_core::error::Error;
use serde_json::value::RawValue;

/// The page of a client, with the query string and the body for the leaves.
#[derive(Debug)]
pub(crate) struct Paged {
    pub(crate) page: Page,
    pub(crate) query: String,
    pub(crate) body: Bytes,
}

/// A count as a request has it.
#[derive(Clone, Copy)]
struct Count<'a> {
    spec: &'a CountParameter,
    place: Place<'a>,
    given: Option<usize>,
}

/// The parameters that determine the page of one request.
struct Window<'a> {
    /// `limit` or `size`.
    length: Count<'a>,
    /// `offset` or `number`.
    start: Option<Count<'a>>,
    /// The other of these two, which a leaf may derive and echo.
    other: Option<Count<'a>>,
    is_numbered: bool,
}

impl FanoutSpec {
    /// Applies `page` to the request of a client. Returns `None` if the definition has none.
    ///
    /// # Errors
    /// `invalid_argument` if the root cannot answer the request correctly.
    pub(crate) fn paged(
        &self,
        method: &Method,
        query: &str,
        body: &Bytes,
    ) -> Result<Option<Paged>, Error> {
        let Some(spec) = &self.page else {
            return Ok(None);
        };
        let mut request = Parameters::new(query, body, self.forwards_body(method));
        for place in spec
            .refuse
            .iter()
            .flat_map(|refused| refused.places().iter())
        {
            if request.has(place)? {
                return Err(place.refusal("the data is divided among shards, whose answers to it cannot be merged: leave it out"));
            }
        }
        let window = spec.window(&request)?;
        let k = self.merge.paged().map(|options| options.k).find(|k| *k > 0);
        let mut page = window.apply(&mut request, spec.limit.default.or(k), spec.max)?;
        page.order = spec.order(&request)?;
        page.more.clone_from(&spec.more);
        page.dropped.clone_from(&spec.drop);
        if window.is_numbered || spec.size.is_none() {
            page.pages.clone_from(&spec.pages);
        } else {
            page.dropped
                .extend(spec.pages.iter().map(|pages| pages.pointer.clone()));
        }
        for constant in &spec.set {
            request.set(request.place(constant.places())?, &constant.value)?;
        }
        let Parameters { query, body, .. } = request;
        Ok(Some(Paged { page, query, body }))
    }

    /// Whether the leaves receive the body of a request with this method, or a template in its place.
    fn forwards_body(&self, method: &Method) -> bool {
        self.request.body.is_some() || forward::has_content(&self.request.leaf_method(method))
    }
}

impl PageSpec {
    /// Returns the client's order, which is empty if the request has none.
    fn order(&self, request: &Parameters) -> Result<Vec<SortField>, Error> {
        let mut chosen: Option<(Place<'_>, Vec<SortField>)> = None;
        for sort in &self.sort {
            let place = request.place(sort.places())?;
            let fields = sort
                .fields(request.get(place)?)
                .map_err(|problem| place.refusal(problem))?;
            if !fields.is_empty()
                && let Some((other, _)) = chosen.replace((place, fields))
            {
                return Err(place.refusal(format!("send either this or {other}")));
            }
        }
        Ok(chosen.map(|(_, fields)| fields).unwrap_or_default())
    }

    /// Chooses between an offset and a page number.
    fn window(&self, request: &Parameters) -> Result<Window<'_>, Error> {
        let limit = Count::read(&self.limit, request)?;
        let [offset, number, size] = [&self.offset, &self.number, &self.size].map(|spec| {
            spec.as_ref()
                .map(|spec| Count::read(spec, request))
                .transpose()
        });
        let (offset, number, size) = (offset?, number?, size?);
        let [by_offset, by_number] =
            [[offset, size.and(Some(limit))], [number, size]].map(|counts| {
                counts
                    .into_iter()
                    .flatten()
                    .find(|count| count.given.is_some())
            });
        if let (Some(one), Some(other)) = (by_offset, by_number) {
            return Err(one
                .place
                .refusal(format!("send either this or {}", other.place)));
        }
        let is_numbered = by_number.is_some() || number.is_some() && offset.or(size).is_none();
        Ok(Window {
            length: size.filter(|_| is_numbered).unwrap_or(limit),
            start: if is_numbered { number } else { offset },
            other: if is_numbered { offset } else { number },
            is_numbered,
        })
    }
}

impl Window<'_> {
    /// Returns the client's page, and lets the request ask for all elements up to its end.
    fn apply(
        &self,
        request: &mut Parameters,
        default_limit: Option<usize>,
        max: usize,
    ) -> Result<Page, Error> {
        let length = self.length;
        let limit = length.given.or(length.spec.default).or(default_limit);
        let limit =
            limit.ok_or_else(|| length.place.refusal("it is missing, and has no default"))?;
        let mut page = Page::new(0, limit);
        if let Some(start) = self.start {
            let (first, step) = match self.is_numbered {
                true => (start.spec.default.unwrap_or(1), limit),
                false => (0, 1),
            };
            let asked = start.given.or(start.spec.default).unwrap_or(first);
            let before = asked.checked_sub(first);
            let before =
                before.ok_or_else(|| start.place.refusal(format!("the first page is {first}")))?;
            page.offset = before.saturating_mul(step);
            page.echoes.push(start.replace(request, asked, first)?);
        }
        if page.end() > max {
            let cause = self.start.filter(|_| limit <= max).unwrap_or(length);
            return Err(cause.place.refusal(format!(
                "the page ends after the first {max} elements (page.max): ask for fewer or earlier ones, or narrow the query"
            )));
        }
        page.echoes
            .insert(0, length.replace(request, limit, page.end())?);
        if let Some(other) = self.other {
            let first = other.spec.default.unwrap_or(1);
            page.echoes.push(match self.is_numbered {
                true => other.echo(page.offset, 0),
                false => other.echo(first + page.offset / limit.max(1), first),
            });
        }
        Ok(page)
    }
}

impl<'a> Count<'a> {
    fn read(spec: &'a CountParameter, request: &Parameters) -> Result<Self, Error> {
        let place = request.place(spec.places())?;
        let given = request.count(place)?;
        Ok(Self { spec, place, given })
    }

    /// Sets the value for the leaves, and returns where the result has to show that of the client.
    fn replace(self, request: &mut Parameters, asked: usize, sent: usize) -> Result<Echo, Error> {
        request.set(self.place, &sent.into())?;
        Ok(self.echo(asked, sent))
    }

    fn echo(self, asked: usize, sent: usize) -> Echo {
        let pointer = match (self.spec.echo.as_ref(), self.place) {
            (Some(pointer), _) | (None, Place::Body(pointer)) => pointer.clone(),
            (None, Place::Query(name)) => Pointer::member(name),
        };
        Echo {
            pointer,
            is_declared: self.spec.echo.is_some(),
            sent,
            asked,
        }
    }
}

impl SortParameter {
    /// Returns the fields of the client's terms, or what is wrong with them.
    fn fields(&self, given: Option<Given<'_>>) -> Result<Vec<SortField>, String> {
        let mut order = Vec::new();
        match given {
            None => {}
            Some(Given::Text(terms)) => self.add_terms(&terms, &mut order)?,
            Some(Given::Json(value)) => {
                let values: Vec<&RawValue> =
                    serde_json::from_str(value.get()).unwrap_or_else(|_| vec![value]);
                for value in values {
                    // A term that is no string, such as `{"price":"asc"}`, is named by its JSON text.
                    let terms = serde_json::from_str(value.get())
                        .unwrap_or_else(|_| json::canonical(value));
                    self.add_terms(&terms, &mut order)?;
                }
            }
        }
        Ok(order)
    }

    fn add_terms(&self, terms: &str, order: &mut Vec<SortField>) -> Result<(), String> {
        // A term can contain a comma itself, as in `price,desc`.
        let is_one = self.orders.contains_key(terms);
        for term in terms.split_terminator(|c| c == ',' && !is_one) {
            let fields = self
                .orders
                .get(term)
                .or_else(|| self.orders.get(term.trim()));
            order.extend_from_slice(fields.ok_or_else(|| {
                let known: Vec<&str> = self.orders.keys().map(String::as_str).collect();
                format!(
                    "the order {:?} is not available: use {}",
                    cut(term),
                    known.join(", ")
                )
            })?);
            if order.len() > FIELDS_MAX {
                return Err(format!("sort by at most {FIELDS_MAX} fields"));
            }
        }
        Ok(())
    }
}

//! Validates the member `page` of a definition.

use super::parameters::{Place, Places, value_of};
use super::{CountParameter, DerivedMember, PageSpec};
use crate::definition::FanoutSpec;
use crate::definition::check::{cut, reject, within};
use crate::merge::{FIELDS_MAX, KEPT_MAX, MergeSpec, Pointer};
use http::Method;
use quorate_core::error::Error;

/// The maximum length of `sort`, `set`, `refuse` and `drop`. Each entry is looked up in each request or answer.
const ENTRIES_MAX: usize = 64;

impl PageSpec {
    /// Rejects parameters that contradict each other, or that the leaves of `fanout` would not receive.
    pub(in crate::definition) fn check(&self, fanout: &FanoutSpec) -> Result<(), Error> {
        within("page.max", self.max, 1..=KEPT_MAX)?;
        if self.size.is_some() && self.number.is_none() {
            return reject(
                "page.size",
                "it is the size of numbered pages: name number too, or only limit",
            );
        }
        for (field, length) in [
            ("page.sort", self.sort.len()),
            ("page.set", self.set.len()),
            ("page.refuse", self.refuse.len()),
            ("page.drop", self.drop.len()),
        ] {
            if length > ENTRIES_MAX {
                return reject(field, format!("name at most {ENTRIES_MAX}"));
            }
        }
        let mut taken = Vec::new();
        for (field, count) in self.counts() {
            check_places(field, count.places(), &mut taken)?;
            check_forwarded(field, count.places(), fanout)?;
            within(
                &format!("{field}.default"),
                count.default.unwrap_or(0),
                0..=self.max,
            )?;
        }
        for (i, sort) in self.sort.iter().enumerate() {
            let field = format!("page.sort[{i}]");
            check_places(&field, sort.places(), &mut taken)?;
            check_forwarded(&field, sort.places(), fanout)?;
            if sort.orders.is_empty() {
                return reject(
                    &format!("{field}.orders"),
                    "name an order, or list the parameter in refuse",
                );
            }
            for (term, fields) in &sort.orders {
                if !(1..=FIELDS_MAX).contains(&fields.len()) {
                    return reject(
                        &format!("{field}.orders.{}", cut(term)),
                        format!("name 1 to {FIELDS_MAX} fields"),
                    );
                }
            }
        }
        for (i, constant) in self.set.iter().enumerate() {
            let field = format!("page.set[{i}]");
            check_places(&field, constant.places(), &mut taken)?;
            check_forwarded(&field, constant.places(), fanout)?;
        }
        for (i, refused) in self.refuse.iter().enumerate() {
            check_places(&format!("page.refuse[{i}]"), refused.places(), &mut taken)?;
        }
        Ok(())
    }

    /// Rejects a merger that would not cut or describe the page. `None` stands for a merger of the user, who writes the whole result.
    pub(in crate::definition) fn check_merger(
        &self,
        builtin: Option<&MergeSpec>,
    ) -> Result<(), Error> {
        let echoes = self
            .counts()
            .filter_map(|(field, count)| Some((format!("{field}.echo"), count.echo.as_ref()?)));
        let derived = [("page.pages", &self.pages), ("page.more", &self.more)];
        let derived = derived
            .iter()
            .filter_map(|(field, member)| Some((*field, member.as_ref()?)));
        let written = derived
            .clone()
            .map(|(field, member)| (field.to_owned(), &member.pointer));
        let dropped = self
            .drop
            .iter()
            .map(|pointer| ("page.drop".to_owned(), pointer));
        let mut members = echoes.chain(written).chain(dropped);
        let Some(merge) = builtin else {
            return members.next().map_or(Ok(()), |(field, _)| {
                reject(&field, "your merger writes the whole result: leave it out")
            });
        };
        if merge.paged().next().is_none() {
            return reject(
                "page",
                "no merger cuts the page: use a top_k without k, or a merge container",
            );
        }
        for options in merge.paged() {
            within("merge.top_k.k", options.k, 0..=self.max)?;
            if options.offset > 0 {
                return reject(
                    "merge.top_k.offset",
                    "with page, the client chooses the offset: leave it out",
                );
            }
        }
        let results = merge.result_pointers();
        for (field, pointer) in members {
            let collides = |result: &&Pointer| match &*field {
                "page.drop" => drops(pointer, result),
                _ => result.overlaps(pointer),
            };
            if let Some(result) = results.iter().find(collides) {
                return reject(
                    &field,
                    format!(
                        "\"{pointer}\" overlaps the result of a merger at \"{result}\": name a member outside of it"
                    ),
                );
            }
        }
        for (field, DerivedMember { total, .. }) in derived {
            if !results.contains(total) {
                return reject(
                    &format!("{field}.total"),
                    format!("no merger has a result at {total}: add a sum to each"),
                );
            }
        }
        Ok(())
    }

    fn counts(&self) -> impl Iterator<Item = (&'static str, &CountParameter)> {
        let all = [
            ("page.limit", Some(&self.limit)),
            ("page.offset", self.offset.as_ref()),
            ("page.number", self.number.as_ref()),
            ("page.size", self.size.as_ref()),
        ];
        all.into_iter()
            .filter_map(|(field, count)| Some((field, count?)))
    }
}

/// Whether an entry of `drop` would remove a whole result.
fn drops(entry: &Pointer, result: &Pointer) -> bool {
    let (entry, result) = (entry.tokens(), result.tokens());
    entry.len() <= result.len()
        && entry
            .iter()
            .zip(result)
            .all(|(token, name)| token == "*" || token == name)
}

/// Rejects a parameter that has no place of its own.
fn check_places<'a>(
    field: &str,
    places: Places<'a>,
    taken: &mut Vec<Place<'a>>,
) -> Result<(), Error> {
    let is_empty = |place| match place {
        Place::Query(name) => name.is_empty(),
        Place::Body(pointer) => pointer.is_root(),
    };
    if places.iter().next().is_none() || places.iter().any(is_empty) {
        return reject(
            field,
            r#"name its place, as {"query":"name"} or {"body":"/name"}"#,
        );
    }
    for place in places.iter() {
        if taken.iter().any(|other| match (place, other) {
            (Place::Body(own), Place::Body(other)) => own.overlaps(other),
            _ => place == *other,
        }) {
            return reject(field, format!("{place} already has another meaning"));
        }
        taken.push(place);
    }
    Ok(())
}

/// Rejects a parameter that the templates of `request` would omit or override.
fn check_forwarded(field: &str, places: Places<'_>, fanout: &FanoutSpec) -> Result<(), Error> {
    let request = &fanout.request;
    let has_query = request.passes_query();
    let has_body = request.passes_body(&Method::POST);
    let own_query = request.path.as_ref().and_then(|it| it.split_once('?'));
    let own_pairs = || own_query.iter().flat_map(|(_, query)| query.split('&'));
    for place in places.iter() {
        let remedy = match place {
            Place::Query(_) if !has_query => request.query_remedy(),
            Place::Query(name) if own_pairs().any(|pair| value_of(pair, name).is_some()) => {
                "remove it from request.path, which overrides it"
            }
            Place::Body(_) if !has_body => "put ${body} into request.body",
            _ => continue,
        };
        return reject(
            field,
            format!("the leaves would not receive {place}: {remedy}"),
        );
    }
    Ok(())
}

//! Puts the results of mergers into the document that the leaves have sent.
//!
//! A merger alone writes nested objects with nothing but its result. [`Document`] restores the arrays on the way, the members on
//! which all shards agree, and those that describe the client's page.

use super::fold::{Fold, Room, Staged};
use super::frame::{Frame, Role};
use super::response::Response;
use super::{MergeFailure, Merged, Page, Pointer, RejectedAnswer, json};
use quorate_core::error::Error;

/// A merger with the frame around its results.
pub(super) struct Document {
    fold: Box<dyn Fold>,
    /// The role of the members that nothing names.
    others: Role,
    page: Page,
    frame: Option<Frame>,
    room: Room,
}

impl Document {
    pub(super) fn new(fold: Box<dyn Fold>, others: Role, page: Option<&Page>, room: Room) -> Self {
        Self {
            fold,
            others,
            page: page.cloned().unwrap_or_else(|| Page::new(0, 0)),
            frame: None,
            room,
        }
    }

    fn read(&self, answer: &Response<'_>) -> Result<Frame, RejectedAnswer> {
        let keeps_others = self.others == Role::Kept;
        let mut omitted = self.fold.result_pointers();
        omitted.extend(
            self.page
                .pages
                .iter()
                .chain(&self.page.more)
                .map(|derived| &derived.pointer),
        );
        let dropped = self.page.dropped.iter().filter(|_| keeps_others);
        let dropped = dropped.map(|pointer| (pointer.tokens(), Role::Dropped));
        let echoes = self
            .page
            .echoes
            .iter()
            .filter(|echo| echo.is_declared || keeps_others);
        let echoes = echoes.map(|echo| (echo.pointer.tokens(), Role::Kept));
        let omitted = omitted
            .iter()
            .map(|pointer| (pointer.tokens(), Role::Omitted));
        let named: Vec<_> = omitted.chain(dropped).chain(echoes).collect();
        let mut room = self.room;
        Frame::read(json::document(answer)?, &named, self.others, &mut room)
    }

    fn write(&self, results: &Merged) -> Result<Merged, MergeFailure> {
        let mut frame = self.frame.clone().unwrap_or_default();
        for echo in &self.page.echoes {
            let tokens = echo.pointer.tokens();
            if count(&frame, &echo.pointer).is_some_and(|it| echo.is_declared || it <= echo.sent) {
                let is_string = frame.get(tokens).is_some_and(|text| text.starts_with('"'));
                let quote = if is_string { "\"" } else { "" };
                frame.set(tokens, &format!("{quote}{}{quote}", echo.asked));
            }
        }
        let failed = |rejected: RejectedAnswer| MergeFailure::NoResult(rejected.detail);
        let results = json::text(&results.body).map_err(failed)?;
        for pointer in self.fold.result_pointers() {
            if let Some(result) = json::at(results, pointer).map_err(failed)? {
                frame.set(pointer.tokens(), result.get());
            }
        }
        if let Some(pages) = &self.page.pages
            && let Some(total) = count(&frame, &pages.total)
        {
            let number = match self.page.limit {
                0 => 0,
                size => total.div_ceil(size),
            };
            frame.set(pages.pointer.tokens(), &number.to_string());
        }
        if let Some(more) = &self.page.more
            && let Some(total) = count(&frame, &more.total)
        {
            frame.set(
                more.pointer.tokens(),
                &(self.page.end() < total).to_string(),
            );
        }
        Ok(Merged::json(frame.text()))
    }
}

/// Returns the count at a pointer, which may be in a string.
fn count(frame: &Frame, pointer: &Pointer) -> Option<usize> {
    frame.get(pointer.tokens())?.trim_matches('"').parse().ok()
}

impl Fold for Document {
    fn check(&self) -> Result<(), Error> {
        if self.result_pointers().into_iter().any(Pointer::is_root) {
            return Err(Error::invalid(
                "merge.each: the result of one merger is the whole document: use that merger alone",
            ));
        }
        self.fold.check()
    }

    fn result_pointers(&self) -> Vec<&Pointer> {
        self.fold.result_pointers()
    }

    fn reads_json(&self) -> bool {
        true
    }

    fn parts(&self) -> &[Box<dyn Fold>] {
        std::slice::from_ref(&self.fold)
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let mut frame = self.read(answer)?;
        if let Some(kept) = &self.frame {
            frame.agree(kept, &mut |_, _| {});
        }
        let staged = self.fold.stage(answer)?;
        let state = &mut self.frame;
        Ok(Staged::new(staged.bytes + frame.bytes(), move || {
            *state = Some(frame);
            staged.commit();
        }))
    }

    fn skip(&mut self, answers: u64) {
        self.fold.skip(answers);
    }

    fn keeps(&self, pointer: &Pointer) -> bool {
        let frame = self.frame.as_ref();
        frame.is_some_and(|frame| frame.has(pointer.tokens()))
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        self.write(&self.fold.partial()?)
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        self.write(&self.fold.finish()?)
    }
}

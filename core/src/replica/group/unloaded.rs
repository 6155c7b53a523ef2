//! Fills the placeholders of responses. If a value is not in memory, the shell receives the response as [`Unloaded`], and reads it.
//!
//! A lease whose value the shell cannot read is *withheld*. The response goes out without it, and the leader ends it.

use super::Group;
use crate::error::{Code, Error, Hint};
use crate::machine::{LeaderState as _, StateMachine};
use crate::replica::request::{RequestId, Response};
use crate::value::{Field, Lack, Piece, Recent, Unreadable, ValueRef, ValueSource};
use bytes::Bytes;

/// The delay before a caller should ask again for a value that is being repaired.
const RETRY_AFTER_MS: u64 = 1_000;

/// The leases that were removed from a reply, for [`Group::withdraw`].
#[derive(Debug)]
pub struct Withheld<M: StateMachine> {
    term: u64,
    command: M::Command,
}

/// A response that lacks some values.
pub struct Unloaded<M: StateMachine> {
    response: Response<M>,
    /// The contents of the fields that are not empty, in order.
    pieces: Vec<Piece>,
    /// The term of the leader that has produced it, or zero if that term had ended.
    term: u64,
}

impl<M: StateMachine> std::fmt::Debug for Unloaded<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.wanted()).finish()
    }
}

fn visit_all<M: StateMachine>(response: &mut Response<M>, mut visit: impl FnMut(Field<'_>)) {
    match response {
        Response::Executed(reply, _) => M::reply_fields(reply, &mut visit),
        Response::Answered(answer) => M::answer_fields(answer, &mut visit),
        _ => {}
    }
}

/// Visits the fields of a response that are not empty.
fn visit<M: StateMachine>(response: &mut Response<M>, mut visit: impl FnMut(Field<'_>)) {
    visit_all(response, |field| {
        if !field.is_empty() {
            visit(field);
        }
    });
}

/// Reads a wanted value, and checks it against the checksum in its row.
fn load(piece: &mut Piece, source: &mut impl ValueSource) -> Result<(), Unreadable> {
    if let Piece::Wanted(wanted) = *piece {
        let bytes = read(source, wanted)?;
        if !wanted.matches(&bytes) {
            return Err(Unreadable::Missing(wanted.range().start));
        }
        *piece = Piece::Loaded(bytes.into());
    }
    Ok(())
}

fn read(source: &mut impl ValueSource, wanted: ValueRef) -> Result<Vec<u8>, Unreadable> {
    let range = wanted.range();
    let mut bytes = Vec::with_capacity((range.end - range.start) as usize);
    source.read_into(range, &mut bytes)?;
    Ok(bytes)
}

/// Returns the content of a field, which is loaded if it is in memory.
fn piece_of(field: &Field<'_>, mut recent: &Recent) -> Piece {
    match field.piece() {
        Piece::Wanted(wanted) => {
            let shared = recent.share(&wanted.range());
            let bytes = shared.or_else(|| {
                recent.get(wanted.range().start)?;
                read(&mut recent, wanted).ok().map(Into::into)
            });
            bytes.map_or(Piece::Wanted(wanted), Piece::Loaded)
        }
        loaded => loaded,
    }
}

impl<M: StateMachine> Unloaded<M> {
    /// Returns the response with its placeholders.
    pub fn response(&self) -> &Response<M> {
        &self.response
    }

    /// Returns the values that are not loaded yet.
    pub fn wanted(&self) -> impl Iterator<Item = ValueRef> {
        self.pieces.iter().filter_map(|piece| match piece {
            Piece::Wanted(wanted) => Some(*wanted),
            Piece::Loaded(_) => None,
        })
    }

    /// Reads the wanted values, and checks each against the checksum in its row.
    ///
    /// # Errors
    /// A value cannot be read. Another call continues with that value.
    pub fn load(&mut self, source: &mut impl ValueSource) -> Result<(), Unreadable> {
        self.pieces.iter_mut().try_for_each(|it| load(it, source))
    }

    /// Like [`Unloaded::load`], but it also reads the values after an unreadable one.
    ///
    /// # Errors
    /// The error of the first unreadable value.
    pub fn load_all(&mut self, source: &mut impl ValueSource) -> Result<(), Unreadable> {
        let mut first = Ok(());
        for piece in &mut self.pieces {
            first = first.and(load(piece, source));
        }
        first
    }

    /// Returns the response without the values that are still wanted, and the leases that it therefore omits.
    pub fn finish_without(
        mut self,
        lack_of: impl Fn(ValueRef) -> Lack,
    ) -> (Result<Response<M>, Error>, Option<Withheld<M>>) {
        let (mut pieces, mut lacks) = (self.pieces.into_iter(), Vec::new());
        visit_all(&mut self.response, |field| {
            let (bytes, lack) = match (!field.is_empty()).then(|| pieces.next()).flatten() {
                Some(Piece::Loaded(bytes)) => (bytes, None),
                Some(Piece::Wanted(wanted)) => (Bytes::new(), Some(lack_of(wanted))),
                None => (Bytes::new(), None),
            };
            field.fill(bytes);
            lacks.push(lack);
        });
        let (term, mut withheld) = (self.term, None);
        let result = match &mut self.response {
            Response::Executed(reply, _) => {
                withheld = M::withhold(reply, &lacks).map(|command| Withheld { term, command });
                Ok(())
            }
            Response::Answered(answer) if !lacks.contains(&Some(Lack::ForNow)) => {
                M::mark_lost(answer, &Vec::from_iter(lacks.iter().map(Option::is_some)))
            }
            _ => Err(Error::no_quorum(
                "the leader cannot read some of this data, and has no copy from another member yet",
            )
            .with_hint(Hint::command(
                "retry the request, and run",
                ["doctor"],
                "if it fails again",
            ))
            .retry_after_ms(RETRY_AFTER_MS)),
        };
        (result.map(|()| self.response), withheld)
    }

    /// Returns the response after [`Unloaded::load`] has succeeded.
    pub fn finish(mut self) -> Response<M> {
        let mut pieces = self.pieces.into_iter();
        visit(&mut self.response, |field| match pieces.next() {
            Some(Piece::Loaded(bytes)) => field.fill(bytes),
            _ => unreachable!("each field has a loaded piece"),
        });
        self.response
    }
}

impl<M: StateMachine> Group<M> {
    /// Responds with a reply or an answer that contains placeholders.
    pub(super) fn respond_with_values(&mut self, id: RequestId, mut response: Response<M>) {
        if let Response::Executed(reply, true) = &mut response {
            // Only the leader of the term knows which leases of a stored reply it is about to end.
            let Some(leader) = &mut self.leader_term else {
                let detail =
                    "the leader has changed; retry the request with the same idempotency key";
                return self.respond(id, Err(Error::new(Code::OutcomeUnknown, detail)));
            };
            leader
                .leader_state
                .reply_repeated(&self.state.machine, reply);
        }
        let term = self.leader_term.as_ref().map_or(0, |it| it.term);
        let values = self.values().expect("only active values have placeholders");
        let recent = values.recent();
        let mut is_in_memory = true;
        visit(&mut response, |field| {
            is_in_memory &= field
                .reference()
                .is_none_or(|it| recent.get(it.range().start).is_some());
        });
        let mut pieces = Vec::new();
        visit(&mut response, |field| match piece_of(&field, recent) {
            Piece::Loaded(bytes) if is_in_memory => field.fill(bytes),
            piece => pieces.push(piece),
        });
        if is_in_memory {
            self.respond(id, Ok(response));
        } else {
            self.storage.unloaded.push((
                id,
                Unloaded {
                    response,
                    pieces,
                    term,
                },
            ));
        }
    }

    /// Ends withheld leases. In a later term they expire instead, because another leader may have delivered them to a retry.
    pub fn withdraw(&mut self, Withheld { term, command }: Withheld<M>) {
        let leader = self.leader_term.as_mut().filter(|it| it.term == term);
        let machine = &self.state.machine;
        if let Some(command) = leader.and_then(|it| it.leader_state.withdraw(machine, command)) {
            self.enqueue_own(term, command);
        }
    }
}

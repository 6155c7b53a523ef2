//! The replicated state of a group: the state machine and the data that all state machines need. These are the time,
//! the active machine level, the counter of fencing tokens, the stored responses, and a hash of all replies and error
//! codes, by which replicas detect that they have diverged.
//!
//! The state is a pure function of the log, without clocks and I/O. All replicas apply the same entries with the same outcomes.

use super::dedupe::{Answer, Dedupe, DedupeDecision};
use super::entry::{Command, Control, Entry, LoggedOp};
use crate::codec;
use crate::error::{Code, Error};
use crate::hash;
use crate::machine::{ApplyContext, Op, OpKey, Origin, StateMachine, next_number};
use crate::planted::{self, Bug};
use crate::replica::request::Response;
use crate::types::{COUNTER_BEGIN_MAX, FencingToken, LogIndex, LogTime, Principal, Slot, Term};
use crate::value::{Field, Value, Values};
use bytes::Bytes;
use std::collections::VecDeque;

/// The number of recent hashes that are kept for comparison. The leader regularly logs its own hash in a *check*, whose index
/// is at most a few entries behind.
const RECENT_HASHES_MAX: usize = 256;

/// The outcome of one operation.
#[derive(Debug)]
pub(super) enum Outcome<M: StateMachine> {
    /// The response to the caller.
    Response(Result<Response<M>, Error>),
    /// The response to the caller, with placeholders for its values.
    Placeholders(Response<M>),
    /// The command was not executed, because it would have found nothing, like a lease request on an empty queue, and its
    /// caller can wait.
    Waits(Op<M::Command>),
    /// The operation came from the leader itself, which needs no outcome.
    Own,
}

impl<M: StateMachine> Outcome<M> {
    fn executed(result: Result<M::Reply, Error>, is_stored: bool, has_placeholders: bool) -> Self {
        match result.map(|reply| Response::Executed(reply, is_stored)) {
            Ok(response) if has_placeholders => Self::Placeholders(response),
            result => Self::Response(result),
        }
    }
}

/// The state that all replicas have in common.
#[derive(Debug)]
pub(super) struct ReplicatedState<M> {
    pub(super) machine: M,
    /// The active machine level. It is zero until the first leader activates one, which precedes all operations.
    pub(super) level: u16,
    pub(super) time: LogTime,
    pub(super) index: LogIndex,
    pub(super) term: Term,
    pub(super) token_last: FencingToken,
    pub(super) hash: u64,
    pub(super) dedupe: Dedupe,
    /// This replica's hash at the index of the leader's last check.
    pub(super) checked: Option<(LogIndex, u64)>,
    recent: VecDeque<(LogIndex, u64)>,
    /// Whether the shell can store values.
    allows_values: bool,
    /// The principal of the leader's own operations.
    own: Principal,
    scratch: Vec<u8>,
}

impl<M: StateMachine> ReplicatedState<M> {
    /// Returns the empty state.
    pub(super) fn new() -> Self {
        Self {
            machine: M::new(),
            level: 0,
            time: LogTime::default(),
            index: LogIndex::default(),
            term: Term::default(),
            token_last: FencingToken::default(),
            hash: 0,
            dedupe: Dedupe::default(),
            checked: None,
            recent: VecDeque::with_capacity(RECENT_HASHES_MAX),
            allows_values: false,
            own: Principal("_leader".into()),
            scratch: Vec::new(),
        }
    }

    /// Returns the index of the last applied entry and the hash after it.
    pub(super) fn hash(&self) -> (LogIndex, u64) {
        (self.index, self.hash)
    }

    /// Returns the approximate memory of the state in bytes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.dedupe.memory_bytes() + self.machine.memory_bytes()
    }

    /// Returns the size of the values to which rows and stored responses refer, in bytes. A value can count more than once.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.machine.stored_bytes() + self.dedupe.stored_bytes()
    }

    /// Returns the values of the state machine if they are active.
    pub(super) fn values(&self) -> Option<&Values> {
        self.machine.values().filter(|values| values.is_active())
    }

    /// Lets the values become active with their machine level.
    pub(super) fn allow_values(&mut self) {
        self.allows_values = true;
    }

    fn activate_level(&mut self, level: u16) {
        self.level = self.level.max(level);
        if self.allows_values
            && M::VALUES_LEVEL.is_some_and(|first| self.level >= first)
            && let Some(values) = self.machine.values_mut()
        {
            values.activate();
            self.dedupe.compact.get_or_insert_default();
        }
    }

    /// Applies an entry without operations: the one with which raft opens a term, or a configuration.
    pub(super) fn apply_empty(&mut self, index: LogIndex, term: Term) {
        self.advance_to(index, term);
        self.record_hash();
    }

    /// Applies an entry. The outcomes have the order of its operations.
    pub(super) fn apply(
        &mut self,
        index: LogIndex,
        term: Term,
        entry: Entry<M::Command>,
        events: &mut Vec<M::Event>,
        outcomes: &mut Vec<Outcome<M>>,
    ) {
        if let Some((at, hash)) = entry.header.check {
            self.check(at, hash);
        }
        self.advance_to(index, term);
        self.time = self.time.max(entry.header.time);
        self.seed_tokens();
        self.dedupe.advance(self.time);
        let mut ctx = ApplyContext {
            time: self.time,
            level: self.level,
            principal: &self.own,
            token_last: &mut self.token_last,
            events,
        };
        self.machine.advance(&mut ctx);
        for op in entry.ops {
            let outcome = self.apply_op(op, events);
            outcomes.push(outcome);
        }
        let seal = [
            index.0,
            term.0,
            self.time.0,
            self.token_last.0,
            self.dedupe.digest(),
            self.machine.digest(self.level),
        ];
        let seal = seal.into_iter().chain(self.values().map(Values::end));
        self.hash = seal.fold(self.hash, hash::fold);
        self.record_hash();
    }

    fn apply_op(&mut self, op: LoggedOp<M::Command>, events: &mut Vec<M::Event>) -> Outcome<M> {
        match (op.origin, op.command) {
            (Origin::Leader(term), _)
                if term != self.term && !planted::is_active(Bug::ExpiryCrossesTerm) =>
            {
                Outcome::Own
            }
            (Origin::Leader(_), Command::Control(control)) => {
                let own = self.own.clone();
                let _ = self.control(&own, control);
                Outcome::Own
            }
            (Origin::Leader(_), Command::Machine(command) | Command::Waiting(command)) => {
                let own = self.own.clone();
                // The leader needs no result. If the command fails, its object has already changed or ended.
                self.execute(&own, None, command, events);
                Outcome::Own
            }
            (Origin::Client { principal, .. }, Command::Control(control)) => {
                Outcome::Response(self.control(&principal, control).map(Response::Controlled))
            }
            (Origin::Client { principal, key }, Command::Machine(command)) => self
                .stored_outcome(&principal, key.as_ref())
                .unwrap_or_else(|| self.execute(&principal, key.as_ref(), command, events)),
            (Origin::Client { principal, key }, Command::Waiting(command)) => {
                if let Some(answer) = self.stored_outcome(&principal, key.as_ref()) {
                    return answer;
                }
                if self.machine.wait_key(&command).is_some() {
                    return Outcome::Waits(Op {
                        origin: Origin::Client { principal, key },
                        command,
                    });
                }
                self.execute(&principal, key.as_ref(), command, events)
            }
        }
    }

    fn control(&mut self, principal: &Principal, control: Control) -> Result<u64, Error> {
        let result = match control {
            Control::OpenStream { home } => {
                let slot = home.as_ref().map(Slot::of).unwrap_or_default();
                let id = slot.id(next_number(&mut self.token_last).0);
                self.dedupe.open(self.time, principal, id)
            }
            Control::Activate { level } => {
                self.activate_level(level);
                Ok(self.level.into())
            }
            Control::RaiseCounter { at_least } if at_least > COUNTER_BEGIN_MAX => {
                Err(Error::invalid(format!(
                    "the counter can be raised to {COUNTER_BEGIN_MAX} at most"
                )))
            }
            Control::RaiseCounter { at_least } => {
                self.token_last = self.token_last.max(FencingToken(at_least));
                Ok(self.token_last.0)
            }
            #[cfg(feature = "next-level")]
            Control::NextLevel => Ok(control.level().into()),
        };
        self.hash = hash::fold(self.hash, result.as_ref().copied().unwrap_or_default());
        result
    }

    /// Returns the stored outcome of an operation, or an error if its key is rejected.
    fn stored_outcome(&mut self, principal: &Principal, key: Option<&OpKey>) -> Option<Outcome<M>> {
        match self.dedupe.look_up(self.time, principal, key?) {
            DedupeDecision::Execute => None,
            DedupeDecision::Refuse(error) => Some(Outcome::Response(Err(error))),
            DedupeDecision::Answer(answer) => {
                let has_placeholders = matches!(answer, Answer::Placeholders(..));
                let result = match answer {
                    Answer::Error(error) => Err(*error),
                    Answer::Reply(reply, _) | Answer::Placeholders(reply, ..) => {
                        codec::decode(&reply).map_err(|error| {
                            Error::new(
                                Code::OutcomeUnknown,
                                format!("the stored reply cannot be decoded: {error}"),
                            )
                        })
                    }
                };
                Some(Outcome::executed(result, true, has_placeholders))
            }
        }
    }

    fn execute(
        &mut self,
        principal: &Principal,
        key: Option<&OpKey>,
        command: M::Command,
        events: &mut Vec<M::Event>,
    ) -> Outcome<M> {
        let mut ctx = ApplyContext {
            time: self.time,
            level: self.level,
            principal,
            token_last: &mut self.token_last,
            events,
        };
        let mut result = self.machine.apply(&mut ctx, command);
        let (mut has_placeholders, mut values) = (false, Vec::new());
        if let (Ok(reply), Some(_)) = (&mut result, self.values()) {
            M::reply_fields(reply, &mut |field: Field<'_>| {
                has_placeholders |= !field.is_empty();
                values.extend(key.and_then(|_| field.reference()).map(Value::Stored));
            });
        }
        self.scratch.clear();
        let hinted = match &result {
            Ok(reply) => codec::encode_without_hints(reply, &mut self.scratch),
            Err(error) if planted::is_active(Bug::HashCoversTexts) => {
                codec::encode_into(error, &mut self.scratch);
                false
            }
            // The text of an error can differ between versions. Its code is part of the API.
            Err(error) => {
                self.scratch
                    .extend_from_slice(error.code.as_str().as_bytes());
                false
            }
        };
        self.hash = hash::fold_bytes(self.hash, &self.scratch);
        if let Some(key) = key {
            let answer = match &result {
                Ok(reply) => {
                    let len = u32::try_from(self.scratch.len()).unwrap_or(u32::MAX);
                    let bytes = if hinted {
                        codec::encode(reply).into()
                    } else {
                        Bytes::copy_from_slice(&self.scratch)
                    };
                    match has_placeholders {
                        true => Answer::Placeholders(bytes, len, values.into()),
                        false => Answer::Reply(bytes, len),
                    }
                }
                Err(error) => Answer::Error(Box::new(error.clone())),
            };
            self.dedupe.store(self.time, principal, key, answer);
        }
        Outcome::executed(result, false, has_placeholders)
    }

    /// Looks up the hash that this replica had at the index of the leader's check. A difference alone does not show
    /// which replica is wrong; see `agreement.rs`.
    fn check(&mut self, index: LogIndex, theirs: u64) {
        let ours = self.recent.iter().rev().find(|(at, _)| *at == index);
        if let Some((_, ours)) = ours {
            if *ours != theirs {
                tracing::error!(%index, "the state of this replica differs from the leader's");
            }
            self.checked = Some((index, *ours));
        }
    }

    fn advance_to(&mut self, index: LogIndex, term: Term) {
        assert_eq!(
            index.0,
            self.index.0 + 1,
            "entries are applied one after the other"
        );
        assert!(term >= self.term, "terms do not decrease along the log");
        self.index = index;
        self.term = term;
    }

    pub(super) fn record_hash(&mut self) {
        if self.recent.len() == RECENT_HASHES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((self.index, self.hash));
    }

    fn seed_tokens(&mut self) {
        if self.token_last == FencingToken::default() {
            self.token_last = FencingToken::at(self.time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::Header;
    use super::*;
    use crate::replica::tests::{Command as Ask, Counter, Reply};
    use crate::types::{Name, number_of};

    type Apply = (Vec<Outcome<Counter>>, ReplicatedState<Counter>);

    fn header(time: u64) -> Header {
        Header::new(1, LogTime(time), None)
    }

    fn add() -> Command<Ask> {
        Command::Machine(Ask::Add(Name::new("a").unwrap(), 1))
    }

    fn client() -> Origin {
        Origin::Client {
            principal: Principal::anonymous(),
            key: None,
        }
    }

    fn apply(
        mut state: ReplicatedState<Counter>,
        term: u64,
        header: Header,
        ops: Vec<LoggedOp<Ask>>,
    ) -> Apply {
        let index = LogIndex(state.index.0 + 1);
        let mut outcomes = Vec::new();
        state.apply(
            index,
            Term(term),
            Entry { header, ops },
            &mut Vec::new(),
            &mut outcomes,
        );
        (outcomes, state)
    }

    fn value(state: &ReplicatedState<Counter>) -> Option<u64> {
        state.machine.values.get(&Name::new("a").unwrap()).copied()
    }

    #[test]
    fn an_operation_of_the_leader_has_no_effect_in_another_term() {
        let op = |term| LoggedOp {
            origin: Origin::Leader(Term(term)),
            command: add(),
        };
        let (_, state) = apply(ReplicatedState::new(), 5, header(1), vec![op(4), op(6)]);
        assert_eq!(value(&state), None);
        let (_, state) = apply(state, 5, header(1), vec![op(5)]);
        assert_eq!(value(&state), Some(1));
        #[cfg(feature = "planted-bugs")]
        {
            let planted = planted::with(&Bug::ExpiryCrossesTerm, || {
                apply(ReplicatedState::new(), 5, header(1), vec![op(4)])
            });
            assert_eq!(value(&planted.1), Some(1), "the test detects the bug");
        }
    }

    fn control(control: Control) -> LoggedOp<Ask> {
        LoggedOp {
            origin: client(),
            command: Command::Control(control),
        }
    }

    #[test]
    fn levels_never_decrease() {
        let activate = |level| control(Control::Activate { level });
        let ops = vec![activate(2), activate(1)];
        let (outcomes, state) = apply(ReplicatedState::new(), 1, header(1), ops);
        assert_eq!(state.level, 2);
        assert!(matches!(
            outcomes[1],
            Outcome::Response(Ok(Response::Controlled(2)))
        ));
    }

    #[test]
    fn the_counter_can_be_raised_but_not_lowered_or_exhausted() {
        let raise = |at_least| control(Control::RaiseCounter { at_least });
        let far = 1 << 51;
        let ops = vec![raise(far), raise(5), raise(u64::MAX)];
        let (outcomes, state) = apply(ReplicatedState::new(), 1, header(1), ops);
        assert!(
            matches!(outcomes[0], Outcome::Response(Ok(Response::Controlled(raised))) if raised == far)
        );
        assert!(
            matches!(outcomes[1], Outcome::Response(Ok(Response::Controlled(raised))) if raised == far)
        );
        assert!(matches!(outcomes[2], Outcome::Response(Err(_))));
        assert_eq!(state.token_last, FencingToken(far));
    }

    /// Clients may still use streams of the old cluster after it was recreated.
    #[test]
    fn streams_of_a_recreated_cluster_have_other_ids() {
        let home = Name::new("film").unwrap();
        let open = |time| {
            let home = Some(home.clone());
            let ops = vec![control(Control::OpenStream { home })];
            let (outcomes, _) = apply(ReplicatedState::new(), 1, header(time), ops);
            match outcomes[..] {
                [Outcome::Response(Ok(Response::Controlled(id)))] => id,
                _ => panic!("{outcomes:?}"),
            }
        };
        let (old, new) = (open(1_700_000_000_000), open(1_700_000_000_001));
        assert!(number_of(new) > number_of(old) + 1_000);
        assert_eq!(Slot::of_id(new), Slot::of(&home));
    }

    #[test]
    fn time_never_decreases_even_if_that_of_an_entry_does() {
        let (_, state) = apply(ReplicatedState::new(), 1, header(9_000), vec![]);
        let (_, state) = apply(state, 2, header(1_000), vec![]);
        assert_eq!(state.time, LogTime(9_000));
    }

    #[test]
    fn tokens_start_at_the_time_of_the_first_entry_and_stay_below_2_to_the_52() {
        let grant = || {
            vec![LoggedOp {
                origin: client(),
                command: Command::Machine(Ask::Grant(1)),
            }]
        };
        for (time, expected) in [
            (1_700_000_000_500, (1_700_000_000 << 20) + (1 << 19) + 1),
            (u64::MAX, (1 << 52) - (1 << 44) + 1),
        ] {
            let (outcomes, _) = apply(ReplicatedState::new(), 1, header(time), grant());
            let token = Reply::Token(FencingToken(expected));
            assert!(
                matches!(&outcomes[0], Outcome::Response(Ok(Response::Executed(reply, false))) if *reply == token),
                "{outcomes:?}"
            );
        }
    }

    /// Returns the state hash after errors with the text `wording`, some of which are stored responses.
    fn hash_after_errors(wording: &'static str) -> (LogIndex, u64) {
        let mut state = ReplicatedState::<Counter>::new();
        state.machine.wording = wording;
        let keyed = |(key, command)| LoggedOp {
            origin: Origin::Client {
                principal: Principal::anonymous(),
                key: Some(OpKey::Idempotency { key, body: 1 }),
            },
            command: Command::Machine(command),
        };
        let ops = [(1, Ask::Refuse), (2, Ask::RefuseOne), (2, Ask::RefuseOne)];
        let (outcomes, state) = apply(state, 1, header(1), ops.map(keyed).into());
        assert!(matches!(&outcomes[0], Outcome::Response(Err(error)) if error.detail == wording));
        for (outcome, repeated) in outcomes[1..].iter().zip([false, true]) {
            assert!(
                matches!(outcome, Outcome::Response(Ok(Response::Executed(Reply::Refused(error), replayed)))
                    if error.detail == wording && *replayed == repeated)
            );
        }
        state.hash()
    }

    #[test]
    fn replicas_with_different_error_texts_have_the_same_state_hash() {
        let hashes = || ["no", "there is no such thing"].map(hash_after_errors);
        let [short, long] = hashes();
        assert_eq!(short, long);
        #[cfg(feature = "planted-bugs")]
        {
            let [short, long] = planted::with(&Bug::HashCoversTexts, hashes);
            assert_ne!(short, long, "the test detects the bug");
        }
    }

    #[test]
    fn the_hash_differs_with_the_answers_and_with_the_order_of_entries() {
        let run = |ops: &[u64]| {
            ops.iter().fold(ReplicatedState::new(), |state, by| {
                let command = Command::Machine(Ask::Add(Name::new("a").unwrap(), *by));
                apply(
                    state,
                    1,
                    header(1),
                    vec![LoggedOp {
                        origin: client(),
                        command,
                    }],
                )
                .1
            })
        };
        assert_eq!(run(&[1, 2]).hash(), run(&[1, 2]).hash());
        assert_ne!(run(&[1, 2]).hash(), run(&[2, 1]).hash());
        assert_ne!(run(&[1, 2]).hash(), run(&[1, 3]).hash());
    }
}

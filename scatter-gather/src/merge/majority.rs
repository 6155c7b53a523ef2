//! `majority`: returns the answer that more than half of the merged shards sent.
//!
//! Answers are compared byte by byte, or by the JSON value at a pointer, for which the order of members and white space do not
//! matter. The result is the body of the first shard with the winning answer. A *ballot* counts the votes for one distinct
//! answer.

use super::fold::{Fold, Staged};
use super::response::Response;
use super::{MergeFailure, Merged, NO_CONTENT, Pointer, RejectedAnswer, ShardAnswer, json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The size of a ballot without its texts, in bytes.
const BALLOT_BYTES: usize = 128;

/// The options of `majority`.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "options such as {\"pointer\":\"/value\"}"
)]
#[non_exhaustive]
pub struct MajorityOptions {
    /// The JSON pointer to the value that is compared. If absent, whole bodies are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pointer: Option<Pointer>,
}

/// The state of `majority`.
pub(super) struct Majority {
    options: MajorityOptions,
    /// The ballots, by the compared value.
    ballots: BTreeMap<Bytes, Ballot>,
    bytes: usize,
}

#[derive(Default)]
struct Ballot {
    votes: u64,
    /// The first shard with this answer.
    index: u32,
    content_type: Option<Box<str>>,
    body: Bytes,
}

/// The state that an inner node sends.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Votes {
    votes: Vec<Vote>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Vote {
    votes: u64,
    content_type: Option<Box<str>>,
    body_base64: String,
}

impl Majority {
    pub(super) fn new(options: MajorityOptions) -> Self {
        Self {
            options,
            ballots: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Returns the ballot of an answer, and the compared value.
    fn ballot(&self, votes: u64, answer: ShardAnswer) -> Result<(Bytes, Ballot), RejectedAnswer> {
        let choice = match &self.options.pointer {
            None => answer.body.clone(),
            // No value has an empty text.
            Some(_) if answer.is_no_content() => Bytes::new(),
            Some(pointer) => {
                let response = Response::new(&answer);
                json::canonical(json::require(&response, pointer)?).into()
            }
        };
        let ballot = Ballot {
            votes,
            index: answer.index,
            content_type: answer.content_type,
            body: answer.body,
        };
        Ok((choice, ballot))
    }

    fn ballots(&self, answer: &ShardAnswer) -> Result<Vec<(Bytes, Ballot)>, RejectedAnswer> {
        if !answer.nested {
            return Ok(vec![self.ballot(1, answer.clone())?]);
        }
        let malformed = || RejectedAnswer::malformed("the votes of the inner node are malformed");
        let votes: Votes = serde_json::from_slice(&answer.body).map_err(|_| malformed())?;
        let ballot = |vote: Vote| {
            let body = STANDARD
                .decode(&vote.body_base64)
                .map_err(|_| malformed())?;
            // With a pointer, the inner node has accepted an empty body only with this status.
            let status = if body.is_empty() {
                NO_CONTENT
            } else {
                answer.status
            };
            let answer = ShardAnswer {
                status,
                content_type: vote.content_type,
                body: body.into(),
                ..answer.clone()
            };
            self.ballot(vote.votes, answer)
        };
        votes.votes.into_iter().map(ballot).collect()
    }
}

impl Fold for Majority {
    fn reads_json(&self) -> bool {
        self.options.pointer.is_some()
    }

    fn stage<'a>(&'a mut self, answer: &'a Response<'_>) -> Result<Staged<'a>, RejectedAnswer> {
        let ballots = self.ballots(answer)?;
        let added = ballots.iter().map(|(choice, ballot)| {
            match self.ballots.get(choice) {
                // The body of an earlier shard may replace an equal one, and be longer because of white space.
                Some(kept) => ballot.body.len().saturating_sub(kept.body.len()),
                None => BALLOT_BYTES + choice.len() + ballot.body.len(),
            }
        });
        let bytes = self.bytes + added.sum::<usize>();
        Ok(Staged::new(bytes, move || {
            self.bytes = bytes;
            for (choice, ballot) in ballots {
                let kept = self.ballots.entry(choice).or_default();
                let votes = kept.votes.saturating_add(ballot.votes);
                if ballot.index < kept.index || kept.votes == 0 {
                    *kept = ballot;
                }
                kept.votes = votes;
            }
        }))
    }

    fn partial(&self) -> Result<Merged, MergeFailure> {
        let votes = self.ballots.values().map(|ballot| Vote {
            votes: ballot.votes,
            content_type: ballot.content_type.clone(),
            body_base64: STANDARD.encode(&ballot.body),
        });
        let votes = Votes {
            votes: votes.collect(),
        };
        let text = serde_json::to_vec(&votes)
            .map_err(|error| MergeFailure::NoResult(error.to_string()))?;
        Ok(Merged::json(text))
    }

    fn finish(&self) -> Result<Merged, MergeFailure> {
        let votes = self.ballots.values().map(|ballot| ballot.votes);
        let all = votes.fold(0_u64, u64::saturating_add);
        let best = self.ballots.values().max_by_key(|ballot| ballot.votes);
        match best {
            Some(best) if best.votes > all / 2 => Ok(Merged {
                content_type: best.content_type.clone(),
                body: best.body.clone(),
            }),
            _ => Err(MergeFailure::NoResult(format!(
                "no majority: {} different answers from {all} shards, the most frequent from {}. If they differ only in members such as a duration, name the value to compare in \"pointer\"",
                self.ballots.len(),
                best.map_or(0, |best| best.votes)
            ))),
        }
    }
}

//! Elections in JSON, as REST returns them and as the command line prints them.

use super::answer::ElectionAnswer;
use crate::machine::{
    self, Cause, ElectionPage, ElectionSummary, ElectionView, Leadership, Phase, Settings,
};
use quorate_core::types::{LogTime, Name};
use serde::Serialize;
use utoipa::ToSchema;

/// Returns the time in RFC 3339, in UTC with milliseconds.
fn instant(time: LogTime) -> String {
    humantime::format_rfc3339_millis(time.to_system_time()).to_string()
}

/// The role of the candidate that a request concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Self_)]
pub enum SelfRole {
    /// It leads.
    Leader,
    /// It is a candidate and does not lead.
    Follower,
    /// It is not a candidate.
    Observer,
    /// The request names no candidate, or the role was not known in time.
    Unknown,
}

/// A leader.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Leader {
    /// The ID of the candidate.
    pub id: String,
    /// The metadata of the candidate.
    pub metadata: String,
}

/// A transfer in progress.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct HandOver {
    /// The successor.
    pub to: String,
    /// The leader may drain until this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// The current leadership.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Lead {
    /// `held`, `vacant`, or `unknown` if the state was not known in time. The last known leader is never shown instead.
    pub state: &'static str,
    /// The leader.
    pub leader: Option<Leader>,
    /// The token of the leadership.
    pub fencing_token: Option<u64>,
    /// `leading`; `draining`: the leader is asked to finish and to resign, and its lease is still renewed; `revoking`: the
    /// lease can no longer be renewed.
    pub phase: Option<&'static str>,
    /// The transfer in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hand_over: Option<HandOver>,
}

impl From<Option<&Leadership>> for Lead {
    fn from(leader: Option<&Leadership>) -> Self {
        let hand_over = |to: &Name, until: Option<LogTime>| HandOver {
            to: to.to_string(),
            until: until.map(instant),
        };
        let phase = leader.map(|leader| match &leader.phase {
            Phase::Leading => ("leading", None),
            Phase::Draining { to, until } => ("draining", Some(hand_over(to, Some(*until)))),
            Phase::Revoking { to, .. } => ("revoking", to.as_ref().map(|to| hand_over(to, None))),
        });
        let (phase, hand_over) = phase.unzip();
        Self {
            state: leader.map_or("vacant", |_| "held"),
            leader: leader.map(|leader| Leader {
                id: leader.candidate.to_string(),
                metadata: leader.metadata.to_string(),
            }),
            fencing_token: leader.and_then(|leader| Some(leader.fencing_token()?.0)),
            phase,
            hand_over: hand_over.flatten(),
        }
    }
}

/// A candidate.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Candidate {
    /// The ID of the candidate.
    pub id: String,
    /// The metadata of the candidate.
    pub metadata: String,
    /// The priority of the candidate.
    pub priority: u32,
    /// The time at which it joined.
    pub since: String,
    /// Whether the candidate resigned or was revoked. If so, it is passed over until another candidate has led or until
    /// it campaigns again.
    pub passed_over: bool,
}

impl From<machine::Candidate> for Candidate {
    fn from(candidate: machine::Candidate) -> Self {
        Self {
            id: candidate.candidate.into(),
            metadata: candidate.metadata.to_string(),
            priority: candidate.priority,
            since: instant(candidate.since),
            passed_over: candidate.passed_over,
        }
    }
}

/// The state of an election, and the role of one candidate in it.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Election {
    /// The election.
    pub election: String,
    /// The current leadership.
    #[serde(flatten)]
    pub lead: Lead,
    /// The role of the candidate that the request concerns.
    #[serde(rename = "self")]
    pub role: SelfRole,
    /// The time in milliseconds for which the candidate may act as leader, measured from before the request was sent. 0
    /// if it may not. Absent in responses that waited without a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_for_ms: Option<u64>,
    /// No leader is elected before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locked_until: Option<String>,
    /// The candidates, including the leader, in the order in which they would be elected.
    pub candidates: Vec<Candidate>,
    /// The revision of this state. Pass it as `after_revision` to wait for the next change.
    pub revision: Option<u64>,
    /// The time at which this state was read.
    pub as_of: Option<String>,
    /// The settings, if the election was configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
    /// Why the sidecar does not campaign for its application, and the setting that it lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<&'static str>,
}

impl From<ElectionAnswer> for Election {
    fn from(answer: ElectionAnswer) -> Self {
        let view = answer.view;
        let mut lead = Lead::from(view.as_ref().and_then(|view| view.leader.as_deref()));
        if view.is_none() {
            lead.state = "unknown";
            // A sidecar knows its own leaderships even if it cannot reach the cluster.
            lead.fencing_token = answer.token.map(|token| token.0);
        }
        let revision = view.as_ref().map(|view| view.revision);
        let as_of = view.as_ref().map(|view| instant(view.as_of));
        let view = view.unwrap_or_else(|| ElectionView::absent(&answer.election, 0, LogTime(0)));
        Self {
            election: answer.election.into(),
            lead,
            role: answer.role,
            valid_for_ms: answer.valid_for.map(crate::millis),
            locked_until: view.locked_until.map(instant),
            candidates: view.candidates.into_iter().map(Candidate::from).collect(),
            revision,
            as_of,
            settings: Some(view.settings).filter(|_| view.configured),
            warning: None,
        }
    }
}

impl Election {
    /// Returns the document for a state that is not known.
    pub fn unknown(election: Name) -> Self {
        ElectionAnswer::unknown(election).without_validity().into()
    }
}

/// Converts the state of an election for a request that names no candidate.
impl From<ElectionView> for Election {
    fn from(view: ElectionView) -> Self {
        ElectionAnswer::read(view, None).without_validity().into()
    }
}

/// An election in a list.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Summary {
    /// The election.
    pub election: String,
    /// The current leadership.
    #[serde(flatten)]
    pub lead: Lead,
    /// The number of candidates.
    pub candidates: u32,
    /// The revision of its last change.
    pub revision: u64,
}

impl From<ElectionSummary> for Summary {
    fn from(summary: ElectionSummary) -> Self {
        Self {
            election: summary.election.into(),
            lead: summary.leader.as_deref().into(),
            candidates: summary.candidates,
            revision: summary.changed,
        }
    }
}

/// A page of elections.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Elections {
    /// The elections on this page, sorted by name.
    pub items: Vec<Summary>,
    /// The `page_token` of the next page. Null on the last one.
    pub next_page_token: Option<String>,
}

impl From<ElectionPage> for Elections {
    fn from(page: ElectionPage) -> Self {
        Self {
            items: page.items.into_iter().map(Summary::from).collect(),
            next_page_token: page.next.map(String::from),
        }
    }
}

/// A past or current leadership.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(super) struct Tenure {
    /// The ID of the leader.
    leader: String,
    fencing_token: u64,
    began_at: String,
    /// Null while it lasts.
    ended_at: Option<String>,
    /// `resigned`, `drained`, `left`, `closed`, `expired`, `revoked` or `forced`; null while it lasts.
    cause: Option<&'static str>,
}

/// The recent leaderships of an election.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(super) struct Leaderships {
    /// Up to 100 leaderships, newest first.
    items: Vec<Tenure>,
    /// The lease of the current leader.
    lease: Option<machine::LeaseLeft>,
    /// The time at which this state was read.
    as_of: String,
}

impl From<machine::Leaderships> for Leaderships {
    fn from(recent: machine::Leaderships) -> Self {
        let tenure = |tenure: machine::Tenure| Tenure {
            leader: tenure.candidate.into(),
            fencing_token: tenure.token.0,
            began_at: instant(tenure.since),
            ended_at: tenure.ended.map(|(end, _)| instant(end)),
            cause: tenure.ended.map(|(_, cause)| cause.as_str()),
        };
        Self {
            items: recent.items.into_iter().map(tenure).collect(),
            lease: recent.lease,
            as_of: instant(recent.as_of),
        }
    }
}

/// A change of an election.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Change {
    /// The revision of this change.
    pub revision: u64,
    /// The revision of the previous change of this election. 0 for the first one.
    pub previous: u64,
    /// The time of the change.
    pub time: String,
    /// The election.
    pub election: String,
    /// `joined`, `updated`, `left`, `elected`, `ended`, `draining`, `transfer_cancelled`, `revoking`, `configured`, `removed`.
    pub what: &'static str,
    /// The candidate that it concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub candidate: Option<String>,
    /// `resigned`, `drained`, `left`, `closed`, `expired`, `revoked`, `forced`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<&'static str>,
    /// The reason of a release by force.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The token of the leadership that ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_token: Option<u64>,
    /// No leader is elected before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locked_until: Option<String>,
    /// The leadership after the change.
    #[serde(flatten)]
    pub lead: Lead,
}

impl From<&machine::Change> for Change {
    fn from(change: &machine::Change) -> Self {
        Self {
            revision: change.revision,
            previous: change.previous,
            time: instant(change.time),
            election: change.election.to_string(),
            what: change.what.as_str(),
            candidate: change.candidate.as_ref().map(ToString::to_string),
            cause: change.cause.map(Cause::as_str),
            reason: change
                .operator
                .as_ref()
                .map(|operator| operator.reason.to_string()),
            ended_token: change.ended.map(|token| token.0),
            locked_until: change.locked_until.map(instant),
            lead: change.leader.as_deref().into(),
        }
    }
}

/// The response of the old Kubernetes leader-elector sidecar on `/`.
#[derive(Clone, Debug, Serialize)]
pub struct Named {
    /// The ID of the leader. Empty if it is not known.
    pub name: String,
    /// The token of the leader.
    pub fencing_token: Option<u64>,
    /// The time in milliseconds for which the candidate of this sidecar may act as leader. 0 if it may not.
    pub valid_for_ms: u64,
    /// Why the sidecar does not campaign for its application, and the setting that it lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<&'static str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves: a sidecar can show any time that it receives from a server.
    #[test]
    fn a_time_after_the_year_9999_is_shown_as_its_end() {
        assert_eq!(instant(LogTime(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }
}

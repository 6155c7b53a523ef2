//! The tables of elections. Their JSON and YAML documents are those of the REST API.

use super::text::or_dash;
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_leader_election::api::json::{Change, Election, Elections, Lead};

/// Returns what a table shows as the state: the phase of the leadership, if there is one.
fn state(lead: &Lead) -> &'static str {
    lead.phase.unwrap_or(lead.state)
}

impl Document for Election {}

impl Render for Election {
    fn table(&self, _: &Adviser) -> Table {
        let leader = self.lead.leader.as_ref();
        let metadata = leader.map(|leader| &leader.metadata);
        let table = Table::fields()
            .field("election", &self.election)
            .field("state", state(&self.lead))
            .field_if("leader", leader.map(|leader| &leader.id))
            .field_if("metadata", metadata.filter(|text| !text.is_empty()))
            .field_if("token", self.lead.fencing_token)
            .field_if("locked until", self.locked_until.as_ref());
        let (Some(revision), Some(as_of)) = (&self.revision, &self.as_of) else {
            let reason =
                "no response from the cluster or the store; the last known state may be stale";
            return table.field("reason", reason);
        };
        let candidates = Table::of(&self.candidates)
            .column("CANDIDATE", |candidate| &candidate.id)
            .column(">PRIORITY", |candidate| candidate.priority)
            .column("SINCE", |candidate| &candidate.since)
            .column("METADATA", |candidate| &candidate.metadata)
            .build();
        table
            .field("revision", revision)
            .field("as of", as_of)
            .then(candidates)
    }
}

impl Document for Elections {}

impl Render for Elections {
    fn table(&self, _: &Adviser) -> Table {
        let leader = |lead: &Lead| or_dash(lead.leader.as_ref().map(|leader| &leader.id));
        let token = |lead: &Lead| lead.fencing_token.map(|token| token.to_string());
        Table::of(&self.items)
            .column("ELECTION", |row| &row.election)
            .column("LEADER", |row| leader(&row.lead))
            .column(">TOKEN", |row| token(&row.lead).unwrap_or_default())
            .column(">CANDIDATES", |row| row.candidates)
            .column("STATE", |row| state(&row.lead))
            .build()
    }
}

impl Document for Change {}

impl Render for Change {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::fields();
        let candidate = self.candidate.as_deref().unwrap_or_default();
        let cause = self.cause.unwrap_or_default();
        let leader = match (&self.lead.leader, self.lead.fencing_token) {
            (Some(leader), Some(token)) => format!("leader {} token {token}", leader.id),
            (Some(leader), None) => format!("leader {}", leader.id),
            (None, _) => "vacant".to_owned(),
        };
        table.row([&self.time, &self.what, &candidate, &cause, &leader]);
        table
    }
}

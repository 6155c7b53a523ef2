//! The tables of elections. Their JSON and YAML documents are those of the REST API.

use crate::output::{Document, Render};
use crate::table::Table;
use quorate_leader_election::api::json::{Change, Election, Elections, Lead};
use serde::Serialize;

/// Returns what a table shows as the state: the phase of the leadership, if there is one.
fn state(lead: &Lead) -> &'static str {
    lead.phase.unwrap_or(lead.state)
}

impl Document for Election {
    fn document(&self) -> impl Serialize {
        self
    }
}

impl Render for Election {
    fn table(&self) -> Table {
        let mut table = Table::fields();
        table
            .field("election", &self.election)
            .field("state", &state(&self.lead));
        if let Some(leader) = &self.lead.leader {
            table.field("leader", &leader.id);
            if !leader.metadata.is_empty() {
                table.field("metadata", &leader.metadata);
            }
        }
        table
            .field_if("token", self.lead.fencing_token)
            .field_if("locked until", self.locked_until.as_ref());
        let (Some(revision), Some(as_of)) = (&self.revision, &self.as_of) else {
            table.field(
                "reason",
                &"no response from the cluster; the last known state may be stale",
            );
            return table;
        };
        table.field("revision", revision).field("as of", as_of);
        let mut candidates = Table::new(&["CANDIDATE", ">PRIORITY", "SINCE", "METADATA"]);
        for candidate in &self.candidates {
            candidates.row([
                &candidate.id,
                &candidate.priority,
                &candidate.since,
                &candidate.metadata,
            ]);
        }
        table.then(&candidates);
        table
    }
}

impl Document for Elections {
    fn document(&self) -> impl Serialize {
        self
    }
}

impl Render for Elections {
    fn table(&self) -> Table {
        let mut table = Table::new(&["ELECTION", "LEADER", ">TOKEN", ">CANDIDATES", "STATE"]);
        for election in &self.items {
            let lead = &election.lead;
            let leader = lead.leader.as_ref().map_or("-", |leader| &leader.id);
            let token = lead.fencing_token.map(|token| token.to_string());
            table.row([
                &election.election,
                &leader,
                &token.unwrap_or_default(),
                &election.candidates,
                &state(lead),
            ]);
        }
        table
    }
}

impl Document for Change {
    fn document(&self) -> impl Serialize {
        self
    }
}

impl Render for Change {
    fn table(&self) -> Table {
        let mut table = Table::fields();
        let candidate = self.candidate.as_deref().unwrap_or_default();
        let cause = self.cause.unwrap_or_default();
        let leader = match (&self.lead.leader, self.lead.fencing_token) {
            (Some(leader), Some(token)) => format!("leader {} token {token}", leader.id),
            _ => "vacant".to_owned(),
        };
        table.row([&self.time, &self.what, &candidate, &cause, &leader]);
        table
    }
}

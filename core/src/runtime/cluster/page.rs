//! The page of the cluster in the dashboard, and its summary on an overview.

use super::{Cluster, ClusterMember, ClusterUsage, ClusterView, MemberDisk, MemberRole};
use crate::access::{Role, Scope};
use crate::error::Error;
use crate::runtime::dashboard::{Form, Html, Instant as _, Number as _, Visit, bar, spark};
use crate::runtime::monitor::Hint;
use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;

pub(super) fn routes(cluster: Cluster) -> Router {
    Router::new()
        .route("/ui/cluster", get(show))
        .route("/ui/cluster/transfer", post(transfer))
        .with_state(cluster)
}

impl ClusterMember {
    fn is_voter(&self) -> bool {
        self.role == MemberRole::Voter
    }

    fn is_ready(&self) -> bool {
        self.state.as_deref() == Some("ready")
    }

    /// Returns the CSS class of its state, and its problem if it has one.
    fn condition(&self) -> (&'static str, Option<&str>) {
        match (&self.state, &self.problem) {
            (None, _) => ("dead", Some("does not respond")),
            (Some(state), _) if !self.is_ready() => ("delayed", Some(state)),
            (_, Some(problem)) => ("warn", Some(problem)),
            _ => ("held", None),
        }
    }
}

impl MemberDisk {
    fn used_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.free_bytes)
    }
}

impl ClusterUsage {
    /// Returns the size of the payloads at which the disks are full.
    fn values_bytes_max(&self) -> Option<u64> {
        Some(self.values_bytes?.saturating_add(self.room_bytes?))
    }
}

impl ClusterView {
    fn leads(&self, member: &ClusterMember) -> bool {
        (self.leader.as_ref()).is_some_and(|leader| leader.node_id == member.node_id)
    }

    /// Returns the CSS class of its state, a heading, and the consequence.
    fn summary(&self) -> (&'static str, String, String) {
        let voters = self.members.iter().filter(|member| member.is_voter());
        let all = voters.clone().count();
        let responding = voters.filter(|member| member.state.is_some()).count();
        if let Some(store) = &self.store {
            let heading = format!("{responding} of {} in contact", all.of("node"));
            return match &self.leader {
                Some(owner) => (
                    "held",
                    heading,
                    format!(
                        "Node {} owns the log in {store}. Any other can take over.",
                        owner.node_id
                    ),
                ),
                None => (
                    "dead",
                    heading,
                    format!("No node owns the log in {store}, so requests fail."),
                ),
            };
        }
        let heading = format!("{responding} of {} in contact", all.of("voter"));
        let Some(leader) = &self.leader else {
            let text = "No node leads, so requests fail. A leader needs a majority of the voters. If their data is lost, \
                run quorate cluster unsafe-recover on a survivor, or restore a backup.";
            return ("dead", heading, text.to_owned());
        };
        let spare = match responding.saturating_sub(all / 2 + 1) {
            0 => "The cluster stops if it loses a voter.".to_owned(),
            spare => format!("The cluster continues if it loses {}.", spare.of("voter")),
        };
        let change = match self.config.changing {
            true => " A change of the members is in progress.",
            false => "",
        };
        let class = if responding < all { "warn" } else { "held" };
        let text = format!("Node {} leads. {spare}{change}", leader.node_id);
        (class, heading, text)
    }
}

#[derive(Template)]
#[template(path = "cluster.html")]
struct Page<'a> {
    visit: &'a Visit,
    cluster: &'a ClusterView,
    hints: Vec<Hint>,
    /// The voters that the user can make the leader.
    successors: Vec<u64>,
}

impl Page<'_> {
    fn spark(&self, member: &ClusterMember, column: &str) -> Html {
        let (all, node) = (self.visit.series("node", None), member.node_id.to_string());
        let series = all.iter().find(|series| series.key.part == node);
        series.map_or_else(Html::default, |series| spark(&series.levels(column)))
    }
}

async fn show(State(cluster): State<Cluster>, visit: Visit) -> Result<Response, Error> {
    let cluster = ClusterView::from(cluster.describe().await?);
    let may_transfer = cluster.leader.is_some()
        && cluster.store.is_none()
        && visit.caller.may(Role::Operator, Scope::All);
    let members = cluster.members.iter();
    let successors =
        members.filter(|it| may_transfer && it.is_voter() && it.is_ready() && !cluster.leads(it));
    let page = Page {
        visit: &visit,
        cluster: &cluster,
        hints: visit.hints(Some("")),
        successors: successors.map(|member| member.node_id).collect(),
    };
    let json = ["/v1/cluster", "/v1/history?kind=node"].map(String::from);
    Ok(visit.page("Cluster", "Cluster", &json, &page))
}

#[derive(Deserialize)]
struct Transfer {
    to: u64,
}

async fn transfer(
    State(cluster): State<Cluster>,
    visit: Visit,
    Form(Transfer { to }): Form<Transfer>,
) -> Result<Response, Error> {
    let leader = cluster.transfer(&visit.caller, to).await?.leader;
    Ok(visit.done(format!("Node {leader} leads."), "/ui/cluster"))
}

#[derive(Template)]
#[template(path = "cluster-summary.html")]
struct Summary {
    summary: (&'static str, String, String),
}

impl Visit {
    /// Returns the state of the cluster in a few words, for an overview.
    pub async fn cluster_summary(&self) -> Html {
        let Some(cluster) = self.cluster() else {
            return Html::default();
        };
        let summary = match cluster.describe().await {
            Ok(cluster) => ClusterView::from(cluster).summary(),
            Err(error) => ("unknown", "Unknown".to_owned(), error.detail),
        };
        Html::of(&Summary { summary })
    }
}

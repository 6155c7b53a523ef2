//! `quorate doctor`: collects the facts about this host, the servers and their cluster. `crate::doctor` has the rules.

use crate::advice::Adviser;
use crate::connect;
use crate::contexts::{self, queues};
use crate::doctor::{Anomaly, Finding, Report, Survey};
use crate::errors::{Exit, Failure, Outcome};
use crate::output::{Document, Output, Render};
use crate::rest;
use crate::table::Table;
use crate::tunnel;
use crate::view::{QUOTA_PROBLEM, quota_hint};
use clap::Args;
use futures::future::join_all;
use quorate_core::client;
use quorate_core::error::{Code, Error, Hint};
use quorate_core::node::HostSettings;
use quorate_core::node::backup::BucketLocation;
use quorate_core::runtime::settings::{Origin, ServeFlags};
use quorate_core::runtime::{Pattern, Settings};
use quorate_core::service::ClusterService as _;
use quorate_leader_election::server::store_of;
use quorate_leader_election::service::ElectionService as _;
use quorate_leader_election::store::StoreService;
use quorate_work_queue::files::Blobs;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpStream;

/// The limit on the response time of a server or a peer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The same limit for a server behind a tunnel.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);

/// The subject of the findings about the settings and the host of this process.
const HERE: &str = "this host";

/// Find the problems of a host or a cluster, and their fixes
///
/// It examines a node, a cluster or a client, and exits 1 if there is any problem besides dead jobs.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples, for a client and its cluster, and for a node on its own host:
  quorate doctor --servers http://10.0.0.1:7072,http://10.0.0.2:7072,http://10.0.0.3:7072
  quorate doctor --config /etc/quorate.toml --data-dir /var/lib/quorate

With a data directory, it examines this host with the settings of a node, which need not run. Without one, or if servers
are set, it examines the connection to each server, all members of their cluster, and the hints of
the servers about queues, workers, elections and shards. Each node measures its disk for a second."
)]
pub(crate) struct Doctor {
    /// Examine each cluster in the contexts file; also find clusters with one ID, schedules that are active twice, and jobs whose
    /// workers are in another cluster
    #[arg(long)]
    all_contexts: bool,
    #[command(flatten)]
    flags: ServeFlags,
}

impl Doctor {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        let report = if self.all_contexts {
            examine_all(&self.flags, output.adviser()).await?
        } else {
            match Settings::load(Pattern::WorkQueue, &self.flags.values) {
                Ok(settings) => {
                    let (mut report, _) = report_on(&settings).await;
                    report.render_advice(output.adviser());
                    report
                }
                Err(failure) => {
                    let mut report = new_report();
                    wrong_settings(&failure.message, &mut report);
                    report
                }
            }
        };
        output.print(&report)?;
        if report.findings.iter().any(Finding::is_failure) {
            return Err(Failure::silent(Exit::Refused));
        }
        Ok(())
    }
}

fn new_report() -> Report {
    Report {
        examined: vec![HERE.to_owned()],
        ..Report::default()
    }
}

/// Examines what the settings name. Also returns the facts about their cluster, if it responds.
async fn report_on(settings: &Settings) -> (Report, Option<Survey>) {
    let mut report = new_report();
    let survey = Box::pin(examine(settings, &mut report)).await;
    (report, survey)
}

/// Examines each context, and compares their clusters.
async fn examine_all(flags: &ServeFlags, adviser: &Adviser) -> Outcome<Report> {
    let ask = async |settings: Settings| {
        let (mut report, mut survey) = report_on(&settings).await;
        if let Some(survey) = &mut survey
            && let Err(failure) = Box::pin(read_work(settings, survey, &mut report)).await
        {
            let problem = format!("its queues cannot be compared with others: {failure}");
            let remedy = "correct that cause, and repeat the command";
            report.add("servers", "cluster", &problem, remedy);
        }
        Ok((report, survey))
    };
    let (mut all, mut surveys) = (Report::default(), Vec::new());
    for (context, answer) in contexts::ask_all(&flags.values, adviser, ask).await? {
        let (mut report, survey) = answer.unwrap_or_else(|problem| {
            let mut report = new_report();
            report.add("settings", HERE, &problem, "correct or remove the context");
            (report, None)
        });
        report.render_advice(&adviser.in_context(&context));
        all.merge(&context, report);
        surveys.extend(survey.map(|it| Survey { context, ..it }));
    }
    all.compare(&surveys);
    Ok(all)
}

/// Completes a survey. What the roles of the context do not show is not listed as examined.
async fn read_work(settings: Settings, survey: &mut Survey, report: &mut Report) -> Outcome {
    let address = |it: &String| (it.clone(), settings.kube_context().map(str::to_owned));
    survey.addresses = settings.servers.0.iter().map(address).collect();
    let settings = tunnel::resolve(settings)?;
    let Some(client) = queues::work_queue(&settings).await? else {
        return Ok(());
    };
    if let Some((found, unassigned)) = queues::if_permitted(queues::read(&client, &settings).await)?
    {
        if found.iter().all(|it| it.workers.is_some()) {
            report.examined.push("workers".to_owned());
        }
        (survey.queues, survey.unassigned_workers) = (found, unassigned);
    }
    if let Some(found) = queues::if_permitted(client.schedules().await)? {
        report.examined.push("schedules".to_owned());
        survey.schedules = found;
    }
    Ok(())
}

fn server_timeout(settings: &Settings) -> Duration {
    if settings.has_tunnel() {
        TUNNEL_TIMEOUT
    } else {
        TIMEOUT
    }
}

fn store_hint() -> Hint {
    Hint::setting(
        "start the store, or correct",
        "store",
        "and its credentials",
    )
}

fn wrong_settings(problem: &str, report: &mut Report) {
    report.add(
        "settings",
        HERE,
        problem,
        "correct the settings, which `quorate config docs` describes",
    );
}

async fn examine(settings: &Settings, report: &mut Report) -> Option<Survey> {
    let is_node = settings.data_dir.is_some();
    let certificates = [
        settings.peer_tls(),
        settings.listener_tls(),
        settings.servers_tls(),
    ];
    let host = HostSettings {
        data_dir: settings.data_dir.clone(),
        certificates: certificates.into_iter().flatten().collect(),
        connections_max: if is_node { settings.max_connections } else { 0 },
        memory_bytes: settings.memory_bytes.filter(|_| is_node),
    };
    report.host(HERE, &host.examine());
    if let Some(url) = &settings.blobs {
        report.examined.push(url.0.clone());
        let store = Blobs::open_existing_with(&url.0, |it| settings.blobs_variable(it));
        let checked = async { store?.check().await };
        if let Err(error) = checked.await {
            let hint = Hint::setting(
                "create or start the store, or correct",
                "blobs",
                "and the variables of its service",
            );
            report.advise("blobs", HERE, &error.to_string(), &[hint]);
        }
    }
    if is_node {
        examine_backups(settings, report).await;
        examine_peers(settings, report).await;
    }
    let has_store = examine_store(settings, report).await;
    if !(is_node || has_store)
        || settings
            .show()
            .any(|(row, _, origin)| row.name == "servers" && *origin != Origin::Default)
    {
        let settings = &match tunnel::resolve(settings.clone()) {
            Ok(settings) => settings,
            Err(failure) => {
                let hint = Hint::setting(
                    "correct",
                    "servers",
                    ", the release, or the access of kubectl",
                );
                report.advise("servers", HERE, &failure.to_string(), &[hint]);
                return None;
            }
        };
        match settings.cluster() {
            Ok(config) => {
                let hints = config.servers.iter().map(|server| hints(settings, server));
                let hints = join_all(hints).await;
                let survey = examine_servers(settings, &config, &hints, report).await;
                hints.iter().flatten().for_each(|hints| report.hints(hints));
                if report.lacks_memory()
                    && let Ok(client) = connect::queue_of(settings)
                    && let Ok(queues) = client.timeout(server_timeout(settings)).queues().await
                {
                    report.explain_memory(&queues);
                }
                return survey;
            }
            Err(failure) => wrong_settings(&failure.message, report),
        }
    }
    None
}

/// Checks that the store responds. Returns whether the settings name one.
async fn examine_store(settings: &Settings, report: &mut Report) -> bool {
    let problem = match store_of(settings) {
        Ok(None) => return false,
        Ok(Some(store)) => {
            let checked = StoreService::new(store).cluster().await;
            checked.err().map(|error| error.detail)
        }
        Err(failure) => Some(failure.message),
    };
    report.examined.push("the store".to_owned());
    if let Some(problem) = problem {
        report.advise("store", HERE, &problem, &[store_hint()]);
    }
    true
}

/// Checks whether a server without a cluster is a sidecar that cannot use its store.
async fn examine_sidecar(settings: &Settings, server: &str, report: &mut Report) {
    // Observers probe with this query. Other patterns do not have the route.
    let probe = rest::get(
        settings,
        server,
        "/v1/elections?prefix=quorate.probe&page_size=1",
    );
    if let Err(failure) = probe.await
        && failure.exit == Exit::Unavailable
    {
        let problem = failure.without_cluster().to_string();
        report.advise(
            "store",
            &settings.server_name(server),
            &problem,
            &[store_hint()],
        );
    }
}

/// Checks that this host can list the bucket of the scheduled backups.
async fn examine_backups(settings: &Settings, report: &mut Report) {
    let Some(location) = &settings.backup else {
        return;
    };
    let checked = match BucketLocation::open_folder(&location.0) {
        Ok(None) => return,
        Ok(Some(folder)) => folder.check().await.map_err(|error| error.detail),
        Err(problem) => Err(problem),
    };
    report.examined.push(location.0.display().to_string());
    if let Err(problem) = checked {
        let remedy =
            "create the bucket, or correct `QUORATE_BACKUP` and the variables of its service";
        report.add("backup", HERE, &problem, remedy);
    }
}

/// Checks that this host reaches the ports of the other configured peers.
async fn examine_peers(settings: &Settings, report: &mut Report) {
    let peers = Vec::from_iter(settings.peers.iter().flat_map(|peers| &peers.0));
    if peers.len() > 1 && settings.node_id.is_none() {
        return wrong_settings(
            "QUORATE_PEERS contains several replicas, but QUORATE_NODE_ID is not set",
            report,
        );
    }
    let others = peers
        .into_iter()
        .filter(|(node, _)| settings.node_id.is_some_and(|own| own != **node));
    let attempts = others.map(|(node, address)| async move {
        let connected =
            tokio::time::timeout(TIMEOUT, TcpStream::connect(address.to_string())).await;
        let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
        (node, address, connected.err())
    });
    for (node, address, error) in join_all(attempts).await {
        if let Some(error) = error {
            report.add(
                "peers",
                HERE,
                &format!("node {node} cannot be reached at {address}: {error}"),
                &format!("start that node, or correct the firewall or QUORATE_PEERS until `curl telnet://{address}` connects"),
            );
        }
    }
}

/// Returns the hints of a server.
async fn hints(settings: &Settings, server: &str) -> Outcome<Vec<Anomaly>> {
    let page = tokio::time::timeout(
        server_timeout(settings),
        rest::get(settings, server, "/v1/hints"),
    )
    .await;
    let page = page.map_err(|_| Error::new(Code::DeadlineExceeded, "no response"))??;
    let hints = serde_json::from_value(page["items"].clone());
    hints.map_err(|error| Failure::refused(format!("unexpected response: {error}")))
}

/// Checks the connection to each server, and then their cluster. `hints` contains the hints of each server, in order.
async fn examine_servers(
    settings: &Settings,
    config: &client::Config,
    hints: &[Outcome<Vec<Anomaly>>],
    report: &mut Report,
) -> Option<Survey> {
    let mut clusters = BTreeMap::new();
    let responses = connect::describe_each(config, server_timeout(settings)).await;
    let responses = responses.into_iter().zip(hints);
    for (server, (response, hints)) in config.servers.iter().zip(responses) {
        let name = settings.server_name(server);
        report.examined.push(name.clone());
        // Whether a failure to read the hints of this server is a finding.
        let needs_hints = |failure: &Failure| match &response {
            // It is not a finding if the client lacks the role to read hints.
            Ok((_, cluster)) => !cluster.cluster_id.is_empty() && failure.exit != Exit::Config,
            // A root of scatter/gather returns `Unimplemented`, but must have hints. Any other error is reported below instead.
            Err(error) => error.code == Code::Unimplemented,
        };
        if let Err(failure) = hints
            && needs_hints(failure)
        {
            let problem = format!("its hints cannot be read: {failure}");
            let hint = Hint::setting(
                "correct",
                "servers",
                "or the role of this client, or read the log of the server",
            );
            report.advise("servers", &name, &problem, &[hint]);
        }
        match response {
            Ok((_, cluster)) if cluster.cluster_id.is_empty() => report.advise(
                "membership",
                &name,
                "it is not a member of a cluster yet",
                &[Hint::command(
                    "start all initial peers, or run the",
                    ["cluster", "add"],
                    "that its log names",
                )],
            ),
            // One server of each cluster is kept, to collect the facts of all members. One that knows the leader is preferred,
            // because it is probably connected to most others.
            Ok((client, cluster))
                if cluster.leader != 0 || !clusters.contains_key(&cluster.cluster_id) =>
            {
                clusters.insert(cluster.cluster_id.clone(), (server, client, cluster));
            }
            Ok(_) => {}
            // A root of scatter/gather and a sidecar with a store have hints, but no cluster.
            Err(error) if error.code == Code::Unimplemented => {
                examine_sidecar(settings, server, report).await;
            }
            Err(error) => unusable(&name, &error, report),
        }
    }
    if clusters.len() > 1 {
        let list = Vec::from_iter(
            clusters
                .iter()
                .map(|(id, (server, ..))| format!("{server} belongs to cluster {id}")),
        );
        report.advise(
            "servers",
            HERE,
            &list.join(", but "),
            &[Hint::setting(
                "set",
                "servers",
                "to the servers of one cluster",
            )],
        );
        return None;
    }
    let (id, (server, client, cluster)) = clusters.pop_first()?;
    let mut survey = Survey {
        cluster,
        ..Survey::default()
    };
    let (facts, is_full) = tokio::join!(client.facts(), is_quota_reached(settings, server));
    if is_full {
        report.advise("blob_quota", "cluster", QUOTA_PROBLEM, &[quota_hint()]);
    }
    match facts {
        Ok(found) => {
            report.examined.push(format!("cluster {id}"));
            report.cluster(&found.cluster.unwrap_or_default(), &found.facts);
            let hosts = found.facts.into_iter().filter_map(|it| it.host);
            survey.hosts = hosts.map(|it| (it.name, it.boot_id)).collect();
        }
        // A missing role is not a finding. The report then does not list the cluster as examined.
        Err(error) if error.code == Code::Forbidden => {}
        Err(error) => unusable(&settings.server_name(server), &error, report),
    }
    Some(survey)
}

/// Whether the files of a cluster have reached their quota. A cluster of leader election has none, and rejects the request.
async fn is_quota_reached(settings: &Settings, server: &str) -> bool {
    let store = tokio::time::timeout(
        server_timeout(settings),
        rest::get(settings, server, "/v1/blob-store"),
    )
    .await;
    matches!(store, Ok(Ok(store)) if store["full"] == true)
}

fn unusable(server: &str, error: &Error, report: &mut Report) {
    let hint = match error.code {
        Code::Unauthenticated => Hint::setting(
            "set",
            "servers_token_file",
            "to a file with a token of the server",
        ),
        _ => Hint::setting(
            "start the server with `quorate serve`, or correct",
            "servers",
            "and the certificates",
        ),
    };
    report.advise("servers", server, &error.detail, &[hint]);
}

impl Document for Report {}

impl Render for Report {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::fields();
        for it in &self.findings {
            let contexts = match &it.contexts[..] {
                [] => String::new(),
                names => names.join(", ") + ": ",
            };
            table = table.below(&format!(
                "[{}] {contexts}{}: {}\n  fix: {}\n\n",
                it.check, it.subject, it.problem, it.remedy
            ));
        }
        let count = match self.findings.len() {
            0 => "No problem".to_owned(),
            1 => "1 problem".to_owned(),
            count => format!("{count} problems"),
        };
        let examined = self.examined.join(", ");
        table.below(&format!("{count} found. Examined: {examined}."))
    }
}

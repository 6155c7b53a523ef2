//! A fan-out at run time: its definition with replicas, budgets and a merger.

use super::activity::{Activity, ActivityView};
use super::metrics::FanoutMetrics;
use super::template::RequestTemplate;
use super::warning_log::{self, WarningLog};
use super::{Origin, Root, next_version};
use crate::Warning;
use crate::definition::{Discovery, Duplicate, FanoutSpec, Keys, LeafKind, ReplicaSource};
use crate::forward;
use crate::gather::{Budget, Budgets, MapId, ShardPlan, Share};
use crate::merge::{MergeSpec, Merger};
use crate::pool::merge_headers::RequestParts;
use crate::pool::{
    Admission, Hosts, LeafUrl, MergeClient, Protocol, Replicas, Resolve, ShardInfo, Target,
    TargetView,
};
use crate::warning::Warnings;
use http::header::HeaderValue;
use quorate_core::error::{Code, Error};
use quorate_core::token::BearerToken;
use quorate_core::types::Name;
use quorate_core::{ignore_poison, lock};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::task::JoinHandle;

/// The interval at which the latency quantiles and the ejections of the replicas are updated.
const UPKEEP_EVERY: Duration = Duration::from_millis(250);
/// The time between two rounds of DNS lookups of the replicas.
const RESOLVE_EVERY: Duration = Duration::from_secs(5);
/// The largest number of replicas of one shard that names may resolve to.
const RESOLVED_MAX: usize = 64;

/// A fan-out of a [`super::Root`].
pub struct Fanout {
    name: Name,
    /// Identifies this fan-out in the header `Quorate-Via`, which detects loops.
    pub(super) hop_id: String,
    spec: FanoutSpec,
    origin: Origin,
    map: MapId,
    keys: Keys,
    /// The warnings about the definition.
    warnings: Warnings,
    duplicates: Vec<Duplicate>,
    /// Limits the rate at which the warnings of requests are logged.
    pub(super) warning_log: WarningLog,
    shards: Vec<Shard>,
    replicas: RwLock<Arc<ReplicaMap>>,
    /// Set when names have been resolved once.
    resolved: OnceCell<()>,
    /// The task that resolves names and updates the replicas.
    maintenance: Mutex<Option<JoinHandle<()>>>,
    hedges: Arc<Budget>,
    retries: Arc<Budget>,
    merger: Arc<dyn Merger>,
    metrics: FanoutMetrics,
    pub(super) activity: Activity,
    pub(super) request: RequestTemplate,
    /// The token for the leaves.
    pub(super) token: Option<BearerToken>,
    hosts: Arc<Hosts>,
    protocol: Protocol,
}

impl std::fmt::Debug for Fanout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fanout")
            .field("name", &self.name)
            .field("version", &self.version())
            .finish_non_exhaustive()
    }
}

/// The replicas of all shards at one time.
#[derive(Clone, Debug)]
pub(super) struct ReplicaMap {
    pub(super) shards: Vec<Arc<Replicas>>,
    /// The plan of a request to all shards.
    pub(super) plans: Arc<[ShardPlan]>,
}

#[derive(Debug)]
struct Shard {
    info: Arc<ShardInfo>,
    sources: Vec<Source>,
}

/// An entry of `replicas` in the definition of a shard.
#[derive(Debug)]
struct Source {
    spec: ReplicaSource,
    /// The result of the last successful lookup. Until there is one, a `dns+` name is used as a single replica, and a `srv+`
    /// or `k8s+` name has no replicas.
    urls: Mutex<Vec<LeafUrl>>,
}

/// A shard with its replicas.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ShardView {
    /// The ID of the shard.
    pub shard: String,
    /// The key range, if the map has ranges.
    pub range: Option<(String, String)>,
    /// The replicas.
    pub replicas: Vec<TargetView>,
}

/// The replicas and budgets of a fan-out.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct TargetsView {
    /// The name of the fan-out.
    pub fanout: String,
    /// The version of its map.
    pub version: u64,
    /// The shards.
    pub shards: Vec<ShardView>,
    /// The number of hedges that can be sent at once.
    pub hedge_tokens: u64,
    /// The number of hedges for each call.
    pub hedge_budget: f64,
    /// The number of retries that can be sent at once.
    pub retry_tokens: u64,
    /// The number of retries for each call.
    pub retry_budget: f64,
    /// The number of calls in flight of all fan-outs of this process.
    pub calls_in_flight: u64,
    /// The answers in memory of all fan-outs of this process, in bytes.
    pub bytes_in_flight: u64,
    /// The requests and calls of this fan-out.
    pub activity: ActivityView,
}

impl Fanout {
    /// Creates a fan-out and starts its tasks. `before` is the fan-out that it replaces. If `merger` is set, it is used
    /// instead of the merger of the definition.
    pub(super) fn start(
        name: Name,
        spec: FanoutSpec,
        origin: Origin,
        root: &Root,
        before: Option<&Self>,
        merger: Option<Arc<dyn Merger>>,
    ) -> Result<Arc<Self>, Error> {
        let version = next_version(before, &spec)?;
        let hosts = &root.hosts;
        let hop_id = forward::hop_id();
        let merger = match merger {
            Some(merger) => merger,
            None => self::merger(&name, &spec, hosts, &hop_id)?,
        };
        let map = MapId {
            name: spec.map.as_deref().unwrap_or(name.as_str()).into(),
            version,
        };
        let protocol = match spec.leaves {
            LeafKind::Http => spec.protocol,
            LeafKind::Nodes | LeafKind::Grpc => Protocol::Http2,
        };
        let known = before.map(Self::by_id).unwrap_or_default();
        let mut shards = Vec::with_capacity(spec.shards.len());
        let mut replicas = Vec::with_capacity(spec.shards.len());
        for shard in &spec.shards {
            let (known_shard, known_replicas) = known.get(&*shard.id).cloned().unzip();
            let sources = shard.replicas.iter();
            let sources = sources.map(|text| Source::new(text, known_shard));
            let shard = Shard {
                info: Arc::new(ShardInfo {
                    id: shard.id.as_str().into(),
                    range: shard.range.clone(),
                    grpc: spec.leaves == LeafKind::Grpc,
                }),
                sources: sources.collect::<Result<_, _>>()?,
            };
            let urls = shard.urls();
            let targets = urls
                .iter()
                .map(|url| target(hosts, protocol, known_replicas.as_deref(), url));
            replicas.push(Arc::new(Replicas::new(targets.collect())));
            shards.push(shard);
        }
        let (hedges, retries) = budgets(&spec, before);
        let duplicates = spec.duplicates();
        let fanout = Arc::new(Self {
            warnings: spec.warnings(&duplicates),
            duplicates,
            warning_log: WarningLog::default(),
            keys: Keys::new(&spec.shards),
            metrics: FanoutMetrics::new(name.as_str()),
            activity: Activity::default(),
            merger,
            request: RequestTemplate::new(&spec)?,
            token: root.token.clone().filter(|_| origin == Origin::File),
            hosts: Arc::clone(hosts),
            name,
            hop_id,
            origin,
            map,
            replicas: RwLock::new(Arc::new(ReplicaMap::new(&spec, replicas))),
            resolved: OnceCell::new(),
            maintenance: Mutex::default(),
            shards,
            hedges,
            retries,
            protocol,
            spec,
        });
        fanout.maintain();
        Ok(fanout)
    }

    /// Starts the task of the fan-out on the current runtime, unless it runs. It ends with its runtime, which a
    /// [`Scatter`](crate::Scatter) can outlive.
    pub(crate) fn maintain(self: &Arc<Self>) {
        let mut task = lock(&self.maintenance);
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            let fanout = Arc::downgrade(self);
            *task = Some(tokio::spawn(async move {
                futures::future::join(resolve_names(fanout.clone()), upkeep(fanout)).await;
            }));
        }
    }

    /// Returns the name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the definition.
    pub fn spec(&self) -> &FanoutSpec {
        &self.spec
    }

    /// Returns the warnings about the definition.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Logs the warnings about the definition. It is called once, when the definition has been accepted.
    pub(super) fn log_warnings(&self) {
        for warning in self.warnings() {
            warning_log::log(&self.name, warning);
        }
    }

    /// Returns the URLs to which several shards send the same request.
    pub(super) fn duplicates(&self) -> &[Duplicate] {
        &self.duplicates
    }

    /// Returns the version of the map.
    pub fn version(&self) -> u64 {
        self.map.version
    }

    /// Returns where the definition came from.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// Returns the error for a body that is too large.
    pub(crate) fn body_too_large(&self) -> Error {
        let limit = self.spec.limits.body_bytes;
        Error::new(
            Code::TooLarge,
            format!("the body is over {limit} bytes (limits.body_bytes): send less, or raise it"),
        )
    }

    /// Returns the version of the map, with its name.
    pub fn map(&self) -> &MapId {
        &self.map
    }

    /// Returns the table that maps keys to shards.
    pub(super) fn keys(&self) -> &Keys {
        &self.keys
    }

    pub(super) fn merger(&self) -> &Arc<dyn Merger> {
        &self.merger
    }

    pub(super) fn metrics(&self) -> &FanoutMetrics {
        &self.metrics
    }

    pub(super) fn budgets(&self) -> Budgets<'_> {
        Budgets {
            hedges: &self.hedges,
            retries: &self.retries,
        }
    }

    pub(super) fn shard_id(&self, shard: usize) -> &Arc<str> {
        &self.shards[shard].info.id
    }

    pub(super) fn shard_info(&self, shard: usize) -> &Arc<ShardInfo> {
        &self.shards[shard].info
    }

    /// Returns the current replicas.
    pub(super) fn replicas(&self) -> Arc<ReplicaMap> {
        ignore_poison(self.replicas.read()).clone()
    }

    /// Returns a new memory limit for the answers of one request.
    pub(super) fn memory_limit(&self) -> Arc<Admission> {
        let admission = self.hosts.admission();
        admission.request(self.spec.limits.request_bytes)
    }

    /// Returns the state of all replicas.
    pub fn targets(&self) -> TargetsView {
        let replicas = self.replicas();
        let shards = self.spec.shards.iter().zip(&replicas.shards);
        let shards = shards.map(|(spec, replicas)| ShardView {
            shard: spec.id.clone(),
            range: spec.range.clone(),
            replicas: replicas.targets().iter().map(|t| t.view()).collect(),
        });
        TargetsView {
            fanout: self.name.to_string(),
            version: self.version(),
            shards: shards.collect(),
            hedge_tokens: self.hedges.tokens(),
            hedge_budget: self.hedges.ratio().fraction(),
            retry_tokens: self.retries.tokens(),
            retry_budget: self.retries.ratio().fraction(),
            calls_in_flight: self.hosts.admission().calls(),
            bytes_in_flight: self.hosts.admission().bytes(),
            activity: self.activity.view(),
        }
    }

    /// Returns the shards and their replicas by ID, so that a new definition keeps resolved names and statistics.
    fn by_id(&self) -> BTreeMap<&str, (&Shard, Arc<Replicas>)> {
        let replicas = self.replicas();
        let shards = self.shards.iter().zip(replicas.shards.iter().cloned());
        shards
            .map(|(shard, replicas)| (&*shard.info.id, (shard, replicas)))
            .collect()
    }

    /// Whether some replicas are still unknown, because their SRV records or endpoints have not been read.
    pub(super) fn is_unresolved(&self) -> bool {
        let mut sources = self.shards.iter().flat_map(|shard| &shard.sources);
        // A source has its URLs a moment before its shard has the replicas.
        let lacks_replicas = || {
            self.replicas()
                .shards
                .iter()
                .any(|it| it.targets().is_empty())
        };
        !self.resolved.initialized()
            && (sources.any(|source| source.urls().is_empty()) || lacks_replicas())
    }

    /// Waits until names have been resolved once.
    pub(super) async fn resolved(&self) {
        self.resolved.get_or_init(|| self.resolve()).await;
    }

    /// Resolves the names of replicas. A name whose lookup fails keeps its known replicas.
    async fn resolve(&self) {
        for (i, shard) in self.shards.iter().enumerate() {
            if !shard.has_names() {
                continue;
            }
            for source in &shard.sources {
                if let Err(error) = source.resolve(&**self.hosts.names()).await {
                    tracing::warn!(fanout = %self.name, shard = %shard.info.id, name = source.spec.url.host(), %error,
                        "cannot resolve the name of a replica; the known replicas stay");
                }
            }
            self.replace(i, &shard.urls());
        }
    }

    /// Replaces the replicas of a shard, if they have changed.
    fn replace(&self, shard: usize, urls: &[LeafUrl]) {
        let current = self.replicas();
        let known = &current.shards[shard];
        let known_urls = known.targets().iter().map(|target| target.url());
        // Kubernetes gives the address of a deleted pod to another one, which may have another shard.
        let is_in_doubt = urls.is_empty() && !self.shards[shard].has_endpoints();
        if is_in_doubt || known_urls.eq(urls) {
            return;
        }
        let id = &self.shards[shard].info.id;
        tracing::info!(fanout = %self.name, shard = %id, replicas = urls.len(), "replicas changed");
        let targets = urls
            .iter()
            .map(|url| target(&self.hosts, self.protocol, Some(known), url));
        let mut shards = current.shards.clone();
        shards[shard] = Arc::new(Replicas::new(targets.collect()));
        let next = Arc::new(ReplicaMap::new(&self.spec, shards));
        *ignore_poison(self.replicas.write()) = next;
    }
}

impl Shard {
    /// Whether some of its replicas are found by DNS lookups.
    fn has_names(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| source.spec.discovery != Discovery::Plain)
    }

    /// Whether some of its replicas are endpoints in Kubernetes.
    fn has_endpoints(&self) -> bool {
        let mut sources = self.sources.iter();
        sources.any(|source| source.spec.discovery == Discovery::Endpoints)
    }

    /// Returns the URLs of the known replicas.
    fn urls(&self) -> Vec<LeafUrl> {
        let mut urls = Vec::new();
        for source in &self.sources {
            urls.extend_from_slice(&source.urls());
        }
        if self.has_names() {
            urls.sort();
            urls.dedup();
            urls.truncate(RESOLVED_MAX);
        }
        urls
    }
}

impl Source {
    /// Parses an entry. If `before` has the same entry, its replicas are kept.
    fn new(text: &str, before: Option<&Shard>) -> Result<Self, Error> {
        let spec = ReplicaSource::parse(text).map_err(|error| Error::invalid(error.to_string()))?;
        let mut known = before.into_iter().flat_map(|shard| &shard.sources);
        let urls = match known.find(|source| source.spec == spec) {
            Some(source) => source.urls().clone(),
            None if matches!(spec.discovery, Discovery::Services | Discovery::Endpoints) => {
                Vec::new()
            }
            None => vec![spec.url.clone()],
        };
        let urls = Mutex::new(urls);
        Ok(Self { spec, urls })
    }

    fn urls(&self) -> MutexGuard<'_, Vec<LeafUrl>> {
        lock(&self.urls)
    }

    async fn resolve(&self, resolver: &dyn Resolve) -> std::io::Result<()> {
        let url = &self.spec.url;
        let urls = match self.spec.discovery {
            Discovery::Plain => return Ok(()),
            Discovery::Addresses => {
                let found = resolver.addresses(url.host(), url.port()).await?;
                found
                    .iter()
                    .map(|a| url.at(&a.ip().to_string(), a.port()))
                    .collect()
            }
            Discovery::Endpoints => {
                let found = resolver.endpoints(url.host()).await?;
                found
                    .iter()
                    .map(|ip| url.at(&ip.to_string(), url.port()))
                    .collect()
            }
            Discovery::Services => {
                let found = resolver.services(url.host()).await?;
                found
                    .iter()
                    .map(|(host, port)| url.at(host, *port))
                    .collect()
            }
        };
        *self.urls() = urls;
        Ok(())
    }
}

impl ReplicaMap {
    fn new(spec: &FanoutSpec, shards: Vec<Arc<Replicas>>) -> Self {
        let required: BTreeSet<&String> = spec.policy.required().iter().collect();
        let plans = spec.shards.iter().zip(&shards);
        let plans = plans.map(|(shard, replicas)| ShardPlan {
            replicas: u8::try_from(replicas.targets().len()).unwrap_or(u8::MAX),
            weight: shard.weight,
            required: required.contains(&shard.id),
        });
        Self {
            plans: plans.collect(),
            shards,
        }
    }
}

/// Resolves names as long as the fan-out exists. This is a separate task, so that slow lookups do not delay [`upkeep`].
async fn resolve_names(fanout: Weak<Fanout>) {
    while let Some(fanout) = fanout.upgrade() {
        let changes = fanout.hosts.names().endpoint_changes();
        let changes = changes.filter(|_| fanout.shards.iter().any(Shard::has_endpoints));
        if fanout.resolved.initialized() {
            fanout.resolve().await;
        } else {
            fanout.resolved().await;
        }
        drop(fanout);
        match changes {
            Some(mut changes) => drop(tokio::time::timeout(RESOLVE_EVERY, changes.changed()).await),
            None => tokio::time::sleep(RESOLVE_EVERY).await,
        }
    }
}

/// Updates the latency quantiles and the ejections of the replicas as long as the fan-out exists.
async fn upkeep(fanout: Weak<Fanout>) {
    let mut tick = tokio::time::interval(UPKEEP_EVERY);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let Some(fanout) = fanout.upgrade() else {
            return;
        };
        let quantile = fanout.spec.hedge.as_ref().and_then(|hedge| hedge.quantile);
        let late = quantile.map_or(Share::ppm(950_000), Share::of);
        for replicas in &fanout.replicas().shards {
            replicas.upkeep(late);
        }
    }
}

/// Returns the target of a URL. If `known` has one with the same URL and protocol, it is reused with its statistics.
fn target(
    hosts: &Hosts,
    protocol: Protocol,
    known: Option<&Replicas>,
    url: &LeafUrl,
) -> Arc<Target> {
    let host = hosts.host(url, protocol);
    let mut known = known.into_iter().flat_map(Replicas::targets);
    match known.find(|target| target.url() == url && Arc::ptr_eq(target.host(), &host)) {
        Some(target) => Arc::clone(target),
        None => Arc::new(Target::new(url.clone(), host)),
    }
}

/// Returns the budgets for hedges and retries. The previous ones are reused if `hedge` and `retry` are unchanged, so that a new
/// definition does not refill them.
fn budgets(spec: &FanoutSpec, before: Option<&Fanout>) -> (Arc<Budget>, Arc<Budget>) {
    if let Some(before) = before
        && before.spec.retry == spec.retry
        && before.spec.hedge == spec.hedge
    {
        return (Arc::clone(&before.hedges), Arc::clone(&before.retries));
    }
    let hedges = match &spec.hedge {
        Some(hedge) => Budget::new(Share::of(hedge.budget), hedge.burst),
        None => Budget::new(Share::ZERO, 0),
    };
    let retries = Budget::new(Share::of(spec.retry.budget), spec.retry.burst);
    (Arc::new(hedges), Arc::new(retries))
}

fn merger(
    name: &Name,
    spec: &FanoutSpec,
    hosts: &Hosts,
    hop_id: &str,
) -> Result<Arc<dyn Merger>, Error> {
    if let Some(builtin) = spec.merge.merger() {
        return Ok(Arc::new(builtin));
    }
    let (container, protocol) = match &spec.merge {
        MergeSpec::Http(container) => (container, Protocol::Auto),
        MergeSpec::Grpc(container) => (container, Protocol::Http2),
        _ => return Err(Error::invalid("merge: this merger cannot be used here")),
    };
    let url = LeafUrl::parse(container.url()).map_err(|error| Error::invalid(error.to_string()))?;
    Ok(Arc::new(MergeClient {
        host: hosts.host(&url, protocol),
        url,
        grpc: protocol == Protocol::Http2,
        pure: container.is_pure(),
        reply_bytes: spec.limits.merge_bytes,
        via: HeaderValue::from_str(hop_id).ok(),
        parts: Arc::new(RequestParts::new(name.as_str(), container)?),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::ShardSpec;
    use crate::pool::{AdmissionCaps, TargetHealth};
    use std::io;
    use std::net::SocketAddr;

    /// A resolver that never responds.
    struct HungResolver;

    #[async_trait::async_trait]
    impl Resolve for HungResolver {
        async fn addresses(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
            std::future::pending().await
        }

        async fn services(&self, _: &str) -> io::Result<Vec<(String, u16)>> {
            std::future::pending().await
        }
    }

    /// A failing replica is ejected and returns while a DNS lookup hangs.
    #[tokio::test(start_paused = true)]
    async fn health_is_checked_while_dns_hangs() {
        let root = Root::with_resolver(AdmissionCaps::default(), Arc::new(HungResolver));
        let shard = ShardSpec {
            id: "0".to_owned(),
            replicas: vec![
                "http://127.0.0.1:1".to_owned(),
                "dns+http://leaf.example".to_owned(),
            ],
            range: None,
            weight: 1,
        };
        let spec = FanoutSpec::new(vec![shard], MergeSpec::sum("/value").unwrap());
        let name = Name::new("named").unwrap();
        let fanout = root.put(&name, spec, Origin::Api).unwrap();
        let target = Arc::clone(&fanout.replicas().shards[0].targets()[0]);
        while target.view().health == TargetHealth::Healthy {
            target.record_invalid_answer();
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(target.view().health, TargetHealth::Ejected);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(target.view().health, TargetHealth::Healthy);
    }
}

//! The service of leader election on a store.

use super::driver::{Driver, within};
use super::retryable::Retryable;
use super::rules::{self, FOLLOWED_FOR, Request, Response};
use crate::check;
use crate::machine::{
    Answer, Command, ElectionPage, ElectionSummary, History, Query, Renewal, Renewed, limits,
};
use crate::observe::PROBE_PREFIX;
use crate::service::{
    ClusterInfo, ElectionService, Executed, Observation, Observed, RequestContext,
};
use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::Error;
use quorate_core::retry::{self, RetryPolicy};
use quorate_core::store::LeaseStore;
use quorate_core::types::{MonoInstant, Name};
use quorate_core::{background, clock, lock};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;

/// The number of changes that an observer fetches at once.
const PAGE_MAX: u32 = 256;
/// The timeout of the request that checks whether the store responds.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The elections of this process in a store. Clones share them.
#[derive(Clone)]
pub struct StoreService {
    driver: Arc<Driver>,
    /// Until then, the last response to a ping counts.
    reachable_until: Arc<Mutex<MonoInstant>>,
    needed: Option<Name>,
}

impl std::fmt::Debug for StoreService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("StoreService")
    }
}

fn unexpected() -> Error {
    Error::internal("the response does not match its request")
}

impl StoreService {
    /// Returns the service. It uses the store with its first request.
    pub fn new(store: Arc<dyn LeaseStore>) -> Self {
        Self {
            driver: Driver::start(Arc::new(Retryable::new(store))),
            reachable_until: Arc::default(),
            needed: None,
        }
    }

    /// Makes the service unready while the store rejects this election, for example without a permission.
    #[must_use]
    pub fn needing(mut self, election: Option<Name>) -> Self {
        self.needed = election;
        self
    }

    /// Calls the store on the background runtime. Its connections belong to the runtime on which they were opened, and the
    /// renewals need them while the application is blocked.
    async fn call<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        limit: Duration,
        call: impl FnOnce(Arc<dyn LeaseStore>) -> F,
    ) -> Result<T, Error> {
        let call = within(limit, call(Arc::clone(&self.driver.store)));
        let task = AbortOnDropHandle::new(background::spawn(call));
        task.await.map_err(|_| Error::stopped())?
    }

    /// Checks that the store responds. This sends at most one request in an interval of polls, and none while an election is followed.
    async fn check_contact(&self, limit: Duration) -> Result<(), Error> {
        let now = clock::monotonic();
        match self.driver.contact() {
            Some(result) => return result,
            None if now < *lock(&self.reachable_until) => return Ok(()),
            None => {}
        }
        self.call(limit, async |store| store.ping().await).await?;
        *lock(&self.reachable_until) = now + self.driver.store.poll_interval();
        Ok(())
    }

    async fn list(
        &self,
        prefix: &Arc<str>,
        after: Option<&Name>,
        max: usize,
        limit: Duration,
    ) -> Result<ElectionPage, Error> {
        let list = |limit| {
            let (prefix, after) = (Arc::clone(prefix), after.cloned());
            self.call(limit, move |store| async move {
                store.list(&prefix, after.as_ref(), max + 1).await
            })
        };
        let records = retry::run(limit, RetryPolicy::Always, list).await?;
        let items = Vec::from_iter(records.iter().take(max).map(|(election, record)| {
            let leader = rules::leadership(record).map(Arc::new);
            ElectionSummary {
                election: election.clone(),
                changed: 0,
                candidates: leader.is_some().into(),
                leader,
            }
        }));
        let last = items.last().filter(|_| records.len() > max);
        let next = last.map(|last| last.election.clone());
        Ok(ElectionPage { items, next })
    }

    async fn ask(&self, query: Query, limit: Duration) -> Result<Answer, Error> {
        match self.driver.request(Request::Query(query), limit).await? {
            Response::Answered(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }
}

#[async_trait]
impl ElectionService for StoreService {
    async fn execute(
        &self,
        caller: &RequestContext,
        mut command: Command,
    ) -> Result<Executed, Error> {
        check::command(&mut command)?;
        let caller = caller.within(command.election());
        let request = Request::Execute(caller.principal.clone(), caller.key.clone(), command);
        match self.driver.request(request, caller.timeout).await? {
            Response::Executed(executed) => Ok(executed),
            _ => Err(unexpected()),
        }
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        check::query(&query)?;
        let Query::Elections {
            page_token,
            prefix,
            page_size,
        } = query
        else {
            return self.ask(query, caller.timeout).await;
        };
        // Observers probe with this query twice a second, also those behind a sidecar. It needs no permission to list.
        if (&*prefix, page_size) == (PROBE_PREFIX, 1) {
            self.check_contact(caller.timeout).await?;
            let (items, next) = Default::default();
            return Ok(ElectionPage { items, next }.into());
        }
        let max = match page_size {
            0 => limits::PAGE_DEFAULT,
            size => size,
        };
        let page = self.list(&prefix, page_token.as_ref(), max as usize, caller.timeout);
        Ok(page.await?.into())
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        check::renewal(&renewal)?;
        let request = Request::Renew(renewal);
        match self.driver.request(request, caller.timeout).await? {
            Response::Renewed(renewed) => Ok(renewed),
            _ => Err(unexpected()),
        }
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let mut observer = Observer {
            service: self.clone(),
            election,
            after,
            needs_state: state,
            timeout: caller.timeout,
        };
        // The first page is fetched now, so that a failure is returned by this call, and not by a stream that ends at once.
        let first = observer.page().await?;
        let rest = stream::try_unfold(observer, |mut observer| async {
            Ok::<_, Error>(Some((observer.next_page().await?, observer)))
        });
        let pages = stream::iter([Ok(first)]).chain(rest);
        let events = pages.map_ok(|page| stream::iter(page.into_iter().map(Ok)));
        Ok(events.try_flatten().boxed())
    }

    async fn open_stream(&self, _: &RequestContext, _: Option<Name>) -> Result<u64, Error> {
        Ok(rand::random_range(1..=i64::MAX.unsigned_abs()))
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        if let Some(election) = self.needed.clone()
            && self.driver.rejection(&election).is_some()
        {
            self.ask(Query::Election { election }, PING_TIMEOUT).await?;
        }
        self.check_contact(PING_TIMEOUT).await?;
        Ok(ClusterInfo::ready())
    }

    fn writes_renewals(&self) -> bool {
        true
    }

    async fn flush(&self) {
        self.driver.flush().await;
    }
}

struct Observer {
    service: StoreService,
    election: Name,
    after: Option<u64>,
    needs_state: bool,
    timeout: Duration,
}

impl Observer {
    /// Returns the next events that this process knows. The query also keeps the election followed.
    async fn page(&mut self) -> Result<Vec<Observed>, Error> {
        let query = Query::History {
            election: self.election.clone(),
            after: self.after,
            state: self.needs_state,
            max: PAGE_MAX,
        };
        let page = History::try_from(self.service.ask(query, self.timeout).await?)?;
        self.after = Some(page.through);
        self.needs_state &= page.state.is_none();
        let changes = page.changes.into_iter().map(Observed::Change);
        Ok(changes.chain(page.state.map(Observed::State)).collect())
    }

    async fn next_page(&mut self) -> Result<Vec<Observed>, Error> {
        loop {
            let changes = self.service.driver.changes(&self.election);
            let page = self.page().await?;
            if !page.is_empty() {
                return Ok(page);
            }
            if let Some(mut changes) = changes {
                let _ = tokio::time::timeout(FOLLOWED_FOR / 3, changes.changed()).await;
            }
        }
    }
}

//! The sessions of browsers. They are in the memory of one process, which stores only hashes of their cookies and tokens.

use crate::lock;
use crate::runtime::guard::{Guard, Identity};
use crate::runtime::roles::token_hash;
use http::HeaderMap;
use http::header::COOKIE;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The limit on the sessions of one principal. At the limit, a new session replaces the oldest one of the same principal, so no
/// client can end the sessions of others.
const SESSIONS_PER_PRINCIPAL_MAX: usize = 64;

/// Returns 256 random bits as text.
pub(super) fn secret() -> String {
    let [a, b] = rand::random::<[u128; 2]>();
    format!("{a:032x}{b:032x}")
}

#[derive(Debug)]
struct Session {
    identity: Identity,
    token_hash: String,
    began: Instant,
}

#[derive(Debug)]
pub(super) struct Sessions {
    /// The sessions by the hashes of their cookies.
    open: Mutex<BTreeMap<String, Session>>,
    pub(super) lifetime: Duration,
}

impl Sessions {
    pub(super) fn new(lifetime: Duration) -> Self {
        let open = Mutex::default();
        Self { open, lifetime }
    }

    /// Opens a session for the owner of a token, and returns the value of its cookie.
    pub(super) fn open(&self, identity: Identity, token: &[u8]) -> String {
        let mut open = lock(&self.open);
        open.retain(|_, session| session.began.elapsed() < self.lifetime);
        let own = || (open.iter()).filter(|(_, it)| it.identity.principal == identity.principal);
        if own().count() >= SESSIONS_PER_PRINCIPAL_MAX
            && let Some(oldest) = own().min_by_key(|(_, it)| it.began).map(|it| it.0.clone())
        {
            open.remove(&oldest);
        }
        let session = Session {
            identity,
            token_hash: token_hash(token),
            began: Instant::now(),
        };
        let cookie = secret();
        open.insert(token_hash(cookie.as_bytes()), session);
        cookie
    }

    /// Returns the owner of a session, unless it has expired, or its token was removed or has other roles now.
    pub(super) fn owner(&self, cookie: &str, guard: &Guard) -> Option<Identity> {
        let (key, mut open) = (token_hash(cookie.as_bytes()), lock(&self.open));
        let session = open.get(&key)?;
        if session.began.elapsed() < self.lifetime
            && guard.is_current(&session.identity, &session.token_hash)
        {
            return Some(session.identity.clone());
        }
        open.remove(&key);
        None
    }

    pub(super) fn close(&self, cookie: &str) {
        lock(&self.open).remove(&token_hash(cookie.as_bytes()));
    }
}

/// Returns the name of the cookie for a `Host`. It contains the port, because all ports of a host share their cookies.
pub(super) fn cookie_name(host: &str) -> String {
    let port = host.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    format!("quorate-{}", port.and_then(Result::ok).unwrap_or(0))
}

/// Returns the value of the session cookie.
pub(super) fn cookie<'a>(headers: &'a HeaderMap, host: &str) -> Option<&'a str> {
    let name = cookie_name(host) + "=";
    let lines = headers.get_all(COOKIE).iter();
    let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(name.as_bytes()))?;
    std::str::from_utf8(value).ok()
}

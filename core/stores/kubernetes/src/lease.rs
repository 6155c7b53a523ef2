//! The conversion between a Lease and a [`Record`].
//!
//! The `spec` has what client-go and `kubectl` understand, and an annotation has the rest. client-go keeps annotations when it takes
//! over, so the annotation repeats the `spec` with which it was written, and describes the holder only while the two agree.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use jiff::Timestamp;
use quorate_core::Error;
use quorate_core::lease::LeaseParams;
use quorate_core::store::{Claim, Holder, Record, Revocation, Stored};
use quorate_core::types::{FencingToken, LogTime, Name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;

const ANNOTATION: &str = "quorate.dev/election";

/// The holder of a Lease with [`Claim::Unknown`]. client-go would take a Lease without a holder at once.
const WAITING: &str = "quorate-waiting";

/// The duration of a foreign Lease that states none. It is the default of the components of Kubernetes.
const FOREIGN_TTL_MS: u64 = 15_000;

/// The fields of the `spec` that identify a write.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Stamp {
    holder_identity: Arc<str>,
    acquire_time: String,
    /// client-go renews a Lease that has its own identity without changing the other fields.
    renew_time: String,
    lease_transitions: i32,
}

impl Stamp {
    fn of(lease: &Value) -> Self {
        let spec = &lease["spec"];
        let text = |field| spec[field].as_str().unwrap_or_default();
        Self {
            holder_identity: text("holderIdentity").into(),
            acquire_time: text("acquireTime").to_owned(),
            renew_time: text("renewTime").to_owned(),
            lease_transitions: i32::deserialize(&spec["leaseTransitions"]).unwrap_or(0),
        }
    }
}

/// The content of the annotation.
#[derive(Serialize, Deserialize)]
struct Annotation {
    token: FencingToken,
    spec: Stamp,
    /// It is absent after a release.
    ttl_ms: Option<u64>,
    holder: Option<Details>,
}

#[derive(Serialize, Deserialize)]
struct Details {
    process: u64,
    metadata: Arc<str>,
    since_ms: u64,
    /// The principal and the reason.
    revoked: Option<(Arc<str>, Arc<str>)>,
}

impl Annotation {
    fn into_claim(self) -> Option<Claim> {
        let Some(ttl_ms) = self.ttl_ms else {
            return Some(Claim::Vacant);
        };
        let Some(holder) = self.holder else {
            return Some(Claim::Unknown { ttl_ms });
        };
        Some(Claim::Held(Holder {
            candidate: Name::new(&self.spec.holder_identity).ok()?,
            process: holder.process,
            ttl_ms,
            metadata: holder.metadata,
            since: LogTime(holder.since_ms),
            revoked: holder.revoked.map(|(by, reason)| Revocation { by, reason }),
        }))
    }
}

/// Returns the version of a Lease. A `resourceVersion` alone can repeat after etcd is restored.
pub(crate) fn version(lease: &Value) -> Arc<str> {
    let text = |field| lease["metadata"][field].as_str().unwrap_or_default();
    format!("{}/{}", text("uid"), text("resourceVersion")).into()
}

/// Returns the record of any Lease.
pub fn record(lease: &Value) -> Record {
    let text = lease["metadata"]["annotations"][ANNOTATION].as_str();
    let annotation: Value = serde_json::from_str(text.unwrap_or_default()).unwrap_or_default();
    Record {
        // The token counts even if the rest is unreadable.
        token: FencingToken(annotation["token"].as_u64().unwrap_or(0)),
        claim: claim(lease, Annotation::deserialize(&annotation).ok()),
    }
}

fn claim(lease: &Value, annotation: Option<Annotation>) -> Claim {
    let stamp = Stamp::of(lease);
    if annotation.is_none() && stamp.holder_identity.is_empty() {
        // Another program has created the Lease, perhaps just after the deletion of one whose holder still acts.
        return Claim::Unknown { ttl_ms: 0 };
    }
    // A candidate that has waited for the expiry raises `leaseTransitions`. After any other change, our holder may still act.
    let annotation = annotation.filter(|it| it.spec.lease_transitions == stamp.lease_transitions);
    let our_ttl_ms = annotation.as_ref().and_then(|it| it.ttl_ms);
    let current = annotation.filter(|it| it.spec == stamp);
    if let Some(claim) = current.and_then(Annotation::into_claim) {
        return claim;
    }
    if stamp.holder_identity.is_empty() {
        return our_ttl_ms.map_or(Claim::Vacant, |ttl_ms| Claim::Unknown { ttl_ms });
    }
    let seconds = lease["spec"]["leaseDurationSeconds"].as_u64();
    let ttl_ms = seconds.map_or(FOREIGN_TTL_MS, |it| it.saturating_mul(1000));
    Claim::Foreign {
        identity: stamp.holder_identity,
        ttl_ms: ttl_ms.max(our_ttl_ms.unwrap_or(0)),
        since: parse_time(&stamp.acquire_time),
    }
}

/// Returns a Lease as the store reports it.
pub fn stored(mut lease: Value) -> Stored {
    // The server keeps this large field if a write omits it.
    if let Some(Value::Object(metadata)) = lease.get_mut("metadata") {
        metadata.remove("managedFields");
    }
    Stored {
        record: record(&lease),
        version: version(&lease),
        context: lease.to_string().into(),
    }
}

/// Returns the Lease that replaces `previous`. It keeps the UID, the `resourceVersion`, and all that others have added.
pub fn next(
    election: &Name,
    previous: Option<&Stored>,
    record: &Record,
    now: LogTime,
) -> Result<Value, Error> {
    let (identity, ttl_ms, holder) = match &record.claim {
        Claim::Vacant => ("", None, None),
        Claim::Unknown { ttl_ms } => (WAITING, Some(*ttl_ms), None),
        Claim::Held(it) => (it.candidate.as_str(), Some(it.ttl_ms), Some(it)),
        Claim::Foreign { .. } => return Err(Error::internal("a foreign claim cannot be written")),
    };
    let mut lease = match previous {
        Some(previous) => serde_json::from_str(&previous.context)
            .ok()
            .filter(|it: &Value| it["metadata"]["uid"].is_string())
            .ok_or_else(|| Error::internal("the previous record is not that of a Lease"))?,
        None => json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": election },
        }),
    };
    let mut stamp = Stamp::of(&lease);
    stamp.holder_identity = identity.into();
    if previous.is_some_and(|it| is_renewal(&it.record, record)) {
        // client-go notices a renewal only if the time differs in whole seconds. It does not compare the time with its clock.
        let next_second = (parse_time(&stamp.renew_time).0 / 1000 + 1) * 1000;
        stamp.renew_time = format_time(now.max(LogTime(next_second)));
    } else {
        stamp.renew_time = format_time(now);
        stamp.acquire_time = format_time(holder.map_or(now, |it| it.since));
        if holder.is_some() {
            // The server rejects a negative number.
            stamp.lease_transitions = stamp.lease_transitions.checked_add(1).unwrap_or(0);
        }
    }
    let spec = &mut lease["spec"];
    spec["holderIdentity"] = json!(stamp.holder_identity);
    spec["acquireTime"] = json!(stamp.acquire_time);
    spec["renewTime"] = json!(stamp.renew_time);
    spec["leaseTransitions"] = json!(stamp.lease_transitions);
    spec["leaseDurationSeconds"] = json!(ttl_ms.map_or(1, duration_seconds));
    let annotation = Annotation {
        token: record.token,
        spec: stamp,
        ttl_ms,
        holder: holder.map(|it| Details {
            process: it.process,
            metadata: it.metadata.clone(),
            since_ms: it.since.0,
            revoked: it.revoked.clone().map(|it| (it.by, it.reason)),
        }),
    };
    lease["metadata"]["annotations"][ANNOTATION] = json!(annotation).to_string().into();
    Ok(lease)
}

/// Whether a write continues the same leadership, or repeats the record.
fn is_renewal(previous: &Record, next: &Record) -> bool {
    match (&previous.claim, &next.claim) {
        (Claim::Held(a), Claim::Held(b)) => previous.token == next.token && a.process == b.process,
        _ => previous == next,
    }
}

/// Returns the time for which client-go must wait.
fn duration_seconds(ttl_ms: u64) -> i32 {
    let micros = LeaseParams::new(ttl_ms).expiry_timeout().as_micros();
    i32::try_from(micros.div_ceil(1_000_000).max(1)).unwrap_or(i32::MAX)
}

/// The server accepts only times with six decimals.
fn format_time(time: LogTime) -> String {
    let time = Timestamp::try_from(time.to_system_time()).unwrap_or(Timestamp::MAX);
    format!("{time:.6}")
}

fn parse_time(text: &str) -> LogTime {
    let ms = text.parse().map_or(0, Timestamp::as_millisecond);
    LogTime(u64::try_from(ms).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: LogTime = LogTime(1_800_000_000_250);

    fn held(token: u64, ttl_ms: u64) -> Record {
        let holder = Holder {
            candidate: Name::new("a").unwrap(),
            process: u64::MAX,
            ttl_ms,
            metadata: "10.0.0.1:80".into(),
            since: NOW,
            revoked: None,
        };
        Record {
            token: FencingToken(token),
            claim: Claim::Held(holder),
        }
    }

    fn with_claim(claim: Claim) -> Record {
        let token = FencingToken(7);
        Record { token, claim }
    }

    fn foreign(identity: &str, ttl_ms: u64, since: LogTime) -> Claim {
        Claim::Foreign {
            identity: identity.into(),
            ttl_ms,
            since,
        }
    }

    /// Returns the Lease after a write, with the UID that a server would add.
    fn write(previous: Option<&Value>, record: &Record) -> Value {
        let previous = previous.cloned().map(stored);
        let mut lease = next(&Name::new("e").unwrap(), previous.as_ref(), record, NOW).unwrap();
        if previous.is_none() {
            lease["metadata"]["uid"] = json!("u");
        }
        lease
    }

    #[test]
    fn each_claim_is_read_as_it_was_written() {
        let mut revoked = held(7, 10_000);
        if let Claim::Held(holder) = &mut revoked.claim {
            let (by, reason) = ("ann".into(), "stuck".into());
            holder.revoked = Some(Revocation { by, reason });
        }
        let mut lease = None;
        for (written, identity, seconds, transitions) in [
            (with_claim(Claim::Unknown { ttl_ms: 990 }), WAITING, 1, 0),
            (held(7, 10_000), "a", 11, 1),
            (revoked, "a", 11, 1),
            (with_claim(Claim::Vacant), "", 1, 1),
            (held(8, 1000), "a", 2, 2),
            (held(9, 200_000), "a", 202, 3),
        ] {
            let lease = lease.insert(write(lease.as_ref(), &written));
            assert_eq!(record(lease), written);
            assert_eq!(lease["spec"]["holderIdentity"], identity);
            assert_eq!(lease["spec"]["leaseDurationSeconds"], seconds);
            assert_eq!(lease["spec"]["leaseTransitions"], transitions);
        }
    }

    #[test]
    fn each_renewal_has_a_later_second_and_keeps_the_rest() {
        let mut lease = write(None, &held(7, 1000));
        assert_eq!(lease["spec"]["renewTime"], "2027-01-15T08:00:00.250000Z");
        lease["metadata"]["resourceVersion"] = json!("12");
        lease["metadata"]["annotations"]["team"] = json!("search");
        for time in ["2027-01-15T08:00:01.000000Z", "2027-01-15T08:00:02.000000Z"] {
            lease = write(Some(&lease), &held(7, 1000));
            assert_eq!(lease["spec"]["renewTime"], time);
        }
        assert_eq!(lease["spec"]["acquireTime"], "2027-01-15T08:00:00.250000Z");
        assert_eq!(lease["metadata"]["annotations"]["team"], "search");
        assert_eq!(&*version(&lease), "u/12");
    }

    #[test]
    fn a_takeover_by_client_go_keeps_the_token_and_its_release_is_vacant() {
        let mut lease = write(None, &held(7, 60_000));
        lease["spec"]["holderIdentity"] = json!("Go_1");
        lease["spec"]["leaseDurationSeconds"] = json!(15);
        lease["spec"]["leaseTransitions"] = json!(2);
        assert_eq!(record(&lease), with_claim(foreign("Go_1", 15_000, NOW)));
        lease["spec"]["holderIdentity"] = json!("");
        assert_eq!(record(&lease), with_claim(Claim::Vacant));
    }

    /// The change comes from a person, or from client-go with the identity of our holder.
    #[test]
    fn a_change_without_a_transition_does_not_shorten_the_wait() {
        let mut lease = write(None, &held(7, 60_000));
        lease["spec"]["renewTime"] = json!("2027-01-15T08:00:09.000000Z");
        lease["spec"]["leaseDurationSeconds"] = json!(1);
        assert_eq!(record(&lease), with_claim(foreign("a", 60_000, NOW)));
        lease["spec"]["holderIdentity"] = Value::Null;
        assert_eq!(record(&lease).claim, Claim::Unknown { ttl_ms: 60_000 });
    }

    #[test]
    fn a_lease_with_an_unreadable_annotation_stays_held() {
        for (text, token) in [("{", 0), ("[]", 0), (r#"{"token":7,"spec":1}"#, 7)] {
            let mut lease = write(None, &held(7, 10_000));
            lease["metadata"]["annotations"][ANNOTATION] = json!(text);
            assert_eq!(record(&lease).claim, foreign("a", 11_000, NOW));
            assert_eq!(record(&lease).token, FencingToken(token));
        }
    }

    #[test]
    fn a_foreign_lease_needs_no_field() {
        let mut lease = json!({ "metadata": { "uid": "u" } });
        assert_eq!(record(&lease).claim, Claim::Unknown { ttl_ms: 0 });
        assert_eq!(record(&write(Some(&lease), &held(7, 1000))), held(7, 1000));
        lease["spec"] = json!({ "holderIdentity": "x", "leaseTransitions": i32::MAX });
        assert_eq!(record(&lease).claim, foreign("x", 15_000, LogTime(0)));
        let taken = write(Some(&lease), &held(7, 1000));
        assert_eq!(taken["spec"]["leaseTransitions"], 0);
    }
}

//! The hint that a certificate of this process is about to expire.

use super::{Hint, History, Sampler};
use crate::error::{Code, Error};
use crate::runtime::Settings;
use crate::tls::{CertFiles, Validity};
use std::sync::Arc;

const KIND: &str = "certificate";

/// Returns the sampler of the certificates in the settings.
pub(in crate::runtime) fn certificates(settings: &Settings) -> Sampler {
    let all = [
        settings.peer_tls(),
        settings.listener_tls(),
        settings.servers_tls(),
    ];
    let all: Arc<[CertFiles]> = all.into_iter().flatten().collect();
    let sample = move || {
        let all = Arc::clone(&all);
        let read = tokio::task::spawn_blocking(move || {
            // The process logs a file that it cannot reload.
            let found = all
                .iter()
                .flat_map(|it| it.validities().unwrap_or_default());
            let mut found =
                Vec::from_iter(found.map(|(file, it)| (file.display().to_string(), it)));
            found.sort_by(|a, b| a.0.cmp(&b.0));
            found.dedup_by(|a, b| a.0 == b.0);
            found
        });
        async move { (read.await).map_err(|error| Error::new(Code::Internal, error.to_string())) }
    };
    Sampler::new(&[KIND], sample, |found, history| examine(found, history))
}

fn examine(found: &[(String, Validity)], history: &History) -> Vec<Hint> {
    let now_s = history.now().0 / 1000;
    let hint = |(file, validity): &(String, Validity)| {
        let end = crate::types::LogTime(validity.not_after_s.saturating_mul(1000));
        let left_ms = end.saturating_ms_since(history.now());
        let end = humantime::format_rfc3339_seconds(end.to_system_time());
        Some(Hint {
            kind: KIND,
            subject: format!("certificate {file}"),
            problem: validity.warning(now_s)?,
            detail: format!("Its validity ends at {end}."),
            remedy: "renew it, for example with `quorate cluster certs --renew`; the process reloads the file",
            evidence: vec![("left_ms", left_ms)],
            ..Hint::default()
        })
    };
    found.iter().filter_map(hint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LogTime;

    #[test]
    fn a_certificate_is_reported_only_near_its_end() {
        const DAY_S: u64 = 86_400;
        let validity = Validity {
            not_before_s: 0,
            not_after_s: 365 * DAY_S,
        };
        let problems = [100, 363, 366].map(|day| {
            let mut history = History::default();
            history.advance(LogTime(day * DAY_S * 1000));
            let mut hints = examine(&[("a.crt".to_owned(), validity)], &history);
            hints.pop().unwrap_or_default().problem
        });
        assert_eq!(problems, ["", "expires in 48 hours", "has expired"]);
    }
}

//! The hint that a certificate of this process is about to expire.

use super::{Hint, History, Sampler};
use crate::error::Error;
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
            // Errors are ignored here, because the code that reloads these files logs them.
            let found = all
                .iter()
                .flat_map(|it| it.validities().unwrap_or_default());
            let mut found =
                Vec::from_iter(found.map(|(file, it)| (file.display().to_string(), it)));
            found.sort_by(|a, b| a.0.cmp(&b.0));
            found.dedup_by(|a, b| a.0 == b.0);
            found
        });
        async move { (read.await).map_err(|error| Error::internal(error.to_string())) }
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
    use crate::runtime::monitor::recording;

    /// Each certificate is valid for eight minutes. The healthy server gets a new one every five minutes.
    #[test]
    fn a_real_certificate_is_reported_near_its_end_until_it_is_renewed() {
        let found = |samples: &str| {
            recording::replay(samples, |rows, history| {
                let validity = Validity {
                    not_before_s: rows[0].number("not_before_s"),
                    not_after_s: rows[0].number("not_after_s"),
                };
                examine(&[("api.crt".to_owned(), validity)], history)
            })
        };
        assert_eq!(found(include_str!("recorded/healthy.csv")), [""; 0]);
        assert_eq!(
            found(include_str!("recorded/faulty.csv")),
            [
                "350 to 540 s: certificate api.crt has expired. Its validity ends at 2026-12-26T20:41:37Z."
            ]
        );
    }
}

//! `quorate kubernetes secrets`: creates and renews the certificates and the token of a cluster in its Secrets.

use super::report;
use crate::errors::{Failure, Outcome};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use quorate_core::kubernetes::Kubernetes;
use quorate_core::text::hex;
use quorate_core::tls::TlsError;
use quorate_core::tls::certs::{self, CertificateAuthority, Issued};
use quorate_core::types::{Name, NodeId};
use serde::Deserialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The files of a Secret by their names.
type Files = BTreeMap<String, String>;

/// Create the Secrets of a cluster, and renew each certificate that has less than a third of its validity left
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate kubernetes secrets quorate-work-queue --nodes 5 --host quorate-work-queue

What it writes:
  NAME-authority   ca.crt and ca.key, which no pod mounts
  NAME-peer        ca.crt, and NAME-N.crt and .key for the pod with the ordinal N
  NAME-api         tls.crt, tls.key and token
  NAME-client      ca.crt and token, and client.crt and .key for KEDA

The authority and the tokens never change.")]
pub(super) struct Secrets {
    /// Name of the StatefulSet or the Deployment
    name: Name,
    /// Number of pods that get a certificate for connections between replicas
    #[arg(long, value_name = "N", default_value_t = 0)]
    nodes: u8,
    /// Host name or address at which clients reach the API; can be repeated
    #[arg(long = "host", value_name = "HOST", value_parser = certs::host)]
    hosts: Vec<String>,
    /// Days for which the certificates are valid
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Write only the token, because another program issues the certificates
    #[arg(long, conflicts_with_all = ["nodes", "hosts", "days"])]
    only_token: bool,
}

/// The Secrets of one cluster. One that does not exist has no files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct All {
    authority: Files,
    peer: Files,
    api: Files,
    client: Files,
}

impl All {
    /// The authority is first, so that no certificate is stored without it.
    fn by_suffix(&mut self) -> [(&'static str, &mut Files); 4] {
        [
            ("authority", &mut self.authority),
            ("peer", &mut self.peer),
            ("api", &mut self.api),
            ("client", &mut self.client),
        ]
    }
}

#[derive(Default, Deserialize)]
struct Secret {
    #[serde(default)]
    data: Files,
}

impl Secrets {
    pub(super) async fn run(self) -> Outcome {
        let api = Kubernetes::of_pod()?;
        let path = |name: &str| format!("/api/v1/namespaces/{}/secrets/{name}", api.namespace());
        let mut before = All::default();
        for (suffix, files) in before.by_suffix() {
            let name = format!("{}-{suffix}", self.name);
            let secret: Secret = api.get(&path(&name)).await?.unwrap_or_default();
            for (file, encoded) in secret.data {
                let text = BASE64_STANDARD
                    .decode(encoded)
                    .ok()
                    .and_then(|it| String::from_utf8(it).ok());
                let not_text =
                    || Failure::config(format!("{file} in the Secret {name} is not text"));
                let text = text.ok_or_else(not_text)?;
                files.insert(file, text);
            }
        }
        let mut after = self.completed(before.clone())?;
        for ((suffix, files), (_, old)) in after.by_suffix().into_iter().zip(before.by_suffix()) {
            if files == old {
                continue;
            }
            let name = format!("{}-{suffix}", self.name);
            let data = files
                .iter()
                .map(|(file, text)| (file.clone(), BASE64_STANDARD.encode(text)));
            let metadata =
                json!({"name": name, "labels": {"app.kubernetes.io/part-of": "quorate"}});
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": Files::from_iter(data)});
            api.apply(&path(&name), &secret).await?;
            report(format_args!("wrote the Secret {name}"));
        }
        Ok(())
    }

    /// Returns the Secrets with all files that are missing or due.
    fn completed(&self, mut all: All) -> Outcome<All> {
        // KEDA cannot use a token that ends with a line end.
        let token = all.api.entry("token".to_owned());
        let token = token.or_insert_with(|| hex(&rand::random::<[u8; 32]>()));
        let token = token
            .split_whitespace()
            .next()
            .unwrap_or_default()
            .to_owned();
        all.client.entry("token".to_owned()).or_insert(token);
        if self.only_token {
            return Ok(all);
        }
        let authority = self.authority(&mut all)?;
        for ordinal in 0..self.nodes {
            let make = || authority.peer(NodeId(u64::from(ordinal) + 1), self.days);
            renew(&mut all.peer, &format!("{}-{ordinal}", self.name), make)?;
        }
        let mut hosts = BTreeSet::from(["localhost", "127.0.0.1"].map(str::to_owned));
        hosts.extend(self.hosts.iter().cloned());
        all.api.retain(|file, text| {
            file != "tls.crt" || certs::hosts(text).is_ok_and(|it| it == hosts)
        });
        let hosts = Vec::from_iter(hosts);
        renew(&mut all.api, "tls", || authority.server(&hosts, self.days))?;
        renew(&mut all.client, "client", || {
            authority.client("keda", self.days)
        })?;
        for files in [&mut all.peer, &mut all.client] {
            if !files.is_empty() {
                files
                    .entry("ca.crt".to_owned())
                    .or_insert_with(|| authority.issued().cert);
            }
        }
        Ok(all)
    }

    /// Loads the authority, or creates it for a cluster that has no certificates.
    fn authority(&self, all: &mut All) -> Outcome<CertificateAuthority> {
        let name = &self.name;
        if let (Some(cert), Some(key)) = (all.authority.get("ca.crt"), all.authority.get("ca.key"))
        {
            return CertificateAuthority::load(name, cert, key).map_err(Failure::config);
        }
        if !all.peer.is_empty()
            || all.api.contains_key("tls.crt")
            || all.client.contains_key("ca.crt")
        {
            return Err(Failure::config(format!(
                "the Secrets of {name} have certificates, but {name}-authority does not exist; to keep them, set the value \
                 tls.source=existing"
            )));
        }
        let authority = CertificateAuthority::create(name).map_err(Failure::temporary)?;
        store(&mut all.authority, "ca", authority.issued());
        Ok(authority)
    }
}

/// Issues the pair of files with this stem if it is missing or due.
fn renew(
    files: &mut Files,
    stem: &str,
    make: impl FnOnce() -> Result<Issued, TlsError>,
) -> Outcome {
    let cert = files.get(&format!("{stem}.crt"));
    if cert.is_none_or(|cert| certs::is_due(cert)) {
        store(files, stem, make().map_err(Failure::usage)?);
    }
    Ok(())
}

fn store(files: &mut Files, stem: &str, issued: Issued) {
    files.insert(format!("{stem}.crt"), issued.cert);
    files.insert(format!("{stem}.key"), issued.key);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(days: u32, host: &str) -> Secrets {
        Secrets {
            name: Name::new("q").unwrap(),
            nodes: 2,
            hosts: vec![host.to_owned()],
            days,
            only_token: false,
        }
    }

    #[test]
    fn only_certificates_that_are_due_or_lack_a_host_are_replaced() {
        // A certificate for no days has expired.
        let expired = command(0, "q").completed(All::default()).unwrap();
        let renewed = command(30, "q").completed(expired.clone()).unwrap();
        assert_eq!(renewed.authority, expired.authority);
        assert_eq!(renewed.api["token"], expired.client["token"]);
        assert_ne!(renewed.peer["q-1.crt"], expired.peer["q-1.crt"]);
        assert_ne!(renewed.api["tls.crt"], expired.api["tls.crt"]);
        assert_ne!(renewed.client["client.crt"], expired.client["client.crt"]);
        assert_eq!(
            command(30, "q").completed(renewed.clone()).unwrap(),
            renewed
        );
        let moved = command(30, "*.other.example")
            .completed(renewed.clone())
            .unwrap();
        assert!(
            certs::hosts(&moved.api["tls.crt"])
                .unwrap()
                .contains("*.other.example")
        );
        assert_eq!(moved.peer, renewed.peer);
    }

    #[test]
    fn certificates_of_another_authority_are_not_replaced() {
        let mut foreign = command(30, "q").completed(All::default()).unwrap();
        foreign.authority.clear();
        let failure = command(30, "q").completed(foreign).unwrap_err();
        assert!(failure.message.contains("tls.source=existing"), "{failure}");
    }
}

//! A certificate authority for development, tests and small installations. It signs the certificates of one cluster.
//!
//! Your own CA works too, for example cert-manager, Vault or step-ca. docs/security.md lists the requirements for
//! certificates. The keys are ECDSA P-256.

use super::{PeerName, TlsError};
use crate::types::{Name, NodeId};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use std::collections::BTreeSet;
use std::net::IpAddr;
use time::{Duration, OffsetDateTime};

/// The validity of a certificate authority.
const AUTHORITY_DAYS: u32 = 3650;

/// The start of validity lies this far in the past, because the clocks of hosts differ.
const BACKDATED: Duration = Duration::HOUR;

/// A certificate and its private key, both PEM.
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

impl std::fmt::Debug for Issued {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issued").finish_non_exhaustive()
    }
}

/// Parses a host name, which may begin with `*.`, or an IP address. Returns it in the normalized form that [`hosts`] uses.
///
/// # Errors
/// It is neither.
pub fn host(text: &str) -> Result<String, TlsError> {
    let name = text.strip_prefix("*.").unwrap_or(text);
    match ServerName::try_from(name) {
        Ok(ServerName::IpAddress(address)) if name == text => Ok(IpAddr::from(address).to_string()),
        Ok(_) => Ok(text.to_ascii_lowercase()),
        Err(_) => Err(TlsError::new(
            "not a host name or an IP address; write it without a scheme and a port",
        )),
    }
}

/// Returns the host names and IP addresses for which the certificate of an API listener is valid.
///
/// # Errors
/// The PEM text contains no certificate.
pub fn hosts(cert: &str) -> Result<BTreeSet<String>, TlsError> {
    let der = CertificateDer::from_pem_slice(cert.as_bytes()).map_err(TlsError::new)?;
    let cert = webpki::EndEntityCert::try_from(&der).map_err(TlsError::new)?;
    // webpki verifies addresses, but does not list them. Each one follows the tag 0x87 and its length (RFC 5280, 4.2.1.6).
    let candidates = (0..der.len()).filter_map(|start| match &der[start..] {
        [0x87, 4, rest @ ..] => rest.first_chunk::<4>().copied().map(IpAddr::from),
        [0x87, 16, rest @ ..] => rest.first_chunk::<16>().copied().map(IpAddr::from),
        _ => None,
    });
    let addresses = candidates
        .filter(|&address| {
            cert.verify_is_valid_for_subject_name(&address.into())
                .is_ok()
        })
        .map(|address| address.to_string());
    let names = cert.valid_dns_names().map(str::to_ascii_lowercase);
    Ok(names.chain(addresses).collect())
}

/// Whether this PEM text is no certificate, or one with less than a third of its validity left.
pub fn is_due(cert: &str) -> bool {
    let cert = CertificateDer::from_pem_slice(cert.as_bytes()).ok();
    cert.and_then(|it| super::files::Validity::of(&it))
        .is_none_or(|it| {
            let left_s = it.not_after_s.saturating_sub(UnixTime::now().as_secs());
            left_s < it.not_after_s.saturating_sub(it.not_before_s) / 3
        })
}

/// Whether these PEM texts are a certificate and its private key.
pub fn is_pair(cert: &[u8], key: &[u8]) -> bool {
    let (Ok(cert), Ok(key)) = (
        CertificateDer::from_pem_slice(cert),
        PrivateKeyDer::from_pem_slice(key),
    ) else {
        return false;
    };
    super::provider()
        .is_ok_and(|provider| CertifiedKey::from_der(vec![cert], key, &provider).is_ok())
}

/// Signs the certificates of one cluster.
pub struct CertificateAuthority {
    cluster: Name,
    cert: String,
    issuer: Issuer<'static, KeyPair>,
}

impl std::fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateAuthority")
            .field("cluster", &self.cluster)
            .finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Creates a certificate authority that is valid for ten years.
    ///
    /// # Errors
    /// The system provides no randomness.
    pub fn create(cluster: &Name) -> Result<Self, TlsError> {
        let key = KeyPair::generate().map_err(TlsError::new)?;
        let mut params = authority_params(cluster);
        set_validity(&mut params, AUTHORITY_DAYS);
        let cert = params.self_signed(&key).map_err(TlsError::new)?.pem();
        Ok(Self {
            cluster: cluster.clone(),
            cert,
            issuer: Issuer::new(params, key),
        })
    }

    /// Loads a certificate authority that [`CertificateAuthority::create`] created, from its PEM texts.
    ///
    /// # Errors
    /// It belongs to another cluster, or the key does not match the certificate.
    pub fn load(cluster: &Name, cert: &str, key: &str) -> Result<Self, TlsError> {
        let key = KeyPair::from_pem(key).map_err(TlsError::new)?;
        let authority = Self {
            cluster: cluster.clone(),
            cert: cert.to_owned(),
            issuer: Issuer::new(authority_params(cluster), key),
        };
        let probe = authority.client("probe", 1)?;
        authority.verify(&probe).map_err(|error| {
            TlsError::new(format!(
                "the certificate authority does not belong to the cluster {cluster}, or its key does not match: {error}; \
                 use the name of its cluster, or an empty directory"
            ))
        })?;
        Ok(authority)
    }

    /// Returns the certificate and the key of the authority.
    pub fn issued(&self) -> Issued {
        Issued {
            cert: self.cert.clone(),
            key: self.issuer.key().serialize_pem(),
        }
    }

    /// Issues the certificate of a replica, for both sides of a connection.
    ///
    /// # Errors
    /// The system provides no randomness.
    pub fn peer(&self, node: NodeId, days: u32) -> Result<Issued, TlsError> {
        self.peer_of(&self.cluster, node, days)
    }

    /// Issues the certificate of a replica of another cluster, for authorities that sign for several clusters.
    ///
    /// # Errors
    /// The system provides no randomness.
    pub fn peer_of(&self, cluster: &Name, node: NodeId, days: u32) -> Result<Issued, TlsError> {
        let name = PeerName {
            cluster: cluster.clone(),
            node,
        };
        let uri = SanType::URI(name.to_string().try_into().map_err(TlsError::new)?);
        let common_name = format!("node {node}");
        self.sign(&common_name, vec![uri], &[ServerAuth, ClientAuth], days)
    }

    /// Issues the certificate of an API listener with these host names and IP addresses.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn server(&self, hosts: &[String], days: u32) -> Result<Issued, TlsError> {
        let names = hosts
            .iter()
            .map(|host| match host.parse::<IpAddr>() {
                Ok(address) => Ok(SanType::IpAddress(address)),
                Err(_) => Ok(SanType::DnsName(host.as_str().try_into().map_err(
                    |error| TlsError::new(format!("{host:?} is not a host name: {error}")),
                )?)),
            })
            .collect::<Result<_, TlsError>>()?;
        self.sign("api", names, &[ServerAuth], days)
    }

    /// Issues the certificate of a client, whose principal is `cert:quorate://CLUSTER/client/NAME`.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn client(&self, name: &str, days: u32) -> Result<Issued, TlsError> {
        let uri = format!("quorate://{}/client/{name}", self.cluster);
        let uri = SanType::URI(uri.try_into().map_err(TlsError::new)?);
        self.sign(name, vec![uri], &[ClientAuth], days)
    }

    fn sign(
        &self,
        common_name: &str,
        names: Vec<SanType>,
        uses: &[ExtendedKeyUsagePurpose],
        days: u32,
    ) -> Result<Issued, TlsError> {
        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        params.distinguished_name = distinguished_name(&format!("{} {common_name}", self.cluster));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses.to_vec();
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);
        let key = KeyPair::generate().map_err(TlsError::new)?;
        let cert = params
            .signed_by(&key, &self.issuer)
            .map_err(TlsError::new)?;
        Ok(Issued {
            cert: cert.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Verifies that this authority issued a client certificate.
    fn verify(&self, issued: &Issued) -> Result<(), TlsError> {
        let root = CertificateDer::from_pem_slice(self.cert.as_bytes()).map_err(TlsError::new)?;
        let anchor = webpki::anchor_from_trusted_cert(&root).map_err(TlsError::new)?;
        let leaf = CertificateDer::from_pem_slice(issued.cert.as_bytes()).map_err(TlsError::new)?;
        let leaf = webpki::EndEntityCert::try_from(&leaf).map_err(TlsError::new)?;
        leaf.verify_for_usage(
            super::provider()?.signature_verification_algorithms.all,
            &[anchor],
            &[],
            UnixTime::now(),
            webpki::KeyUsage::client_auth(),
            None,
            None,
        )
        .map(|_| ())
        .map_err(TlsError::new)
    }
}

/// Returns the parameters of a cluster's authority. They depend only on the name of the cluster, so that an authority can be
/// loaded without parsing its certificate.
pub(super) fn authority_params(cluster: &Name) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = distinguished_name(&format!("{cluster} authority"));
    // The authority signs only end-entity certificates.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn distinguished_name(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, "Quorate");
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = OffsetDateTime::now_utc();
    params.not_before = now - BACKDATED;
    params.not_after = now + Duration::days(i64::from(days));
}

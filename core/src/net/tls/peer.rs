//! Mutual TLS between replicas. Both sides present a certificate of the cluster's own authority with a [`PeerName`] and
//! verify the other side's certificate before they read any message.

use super::files::CertFiles;
use super::name::{PeerName, SCHEME};
use super::{TlsError, provider};
use crate::error::root_cause;
use crate::files::Reloaded;
use crate::standalone::{PEER_TLS_CA, PEER_TLS_CERT, PEERS};
use crate::types::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as RustlsError, RootCertStore, ServerConfig,
    SignatureScheme, version,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

/// The limit on the duration of a handshake, which needs two round trips.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// A placeholder for the host name. The name in the certificate is checked after the handshake.
const SERVER_NAME: &str = "peer.quorate.invalid";

/// Secures the connections between this replica and its peers.
#[derive(Debug)]
pub(crate) struct PeerTls(Reloaded<Loaded>);

struct Loaded {
    name: PeerName,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl PeerTls {
    /// Reads the files. The certificate must name `node`, unless that is 0.
    pub(crate) fn open(files: &CertFiles, node: NodeId) -> Result<Self, TlsError> {
        files.reloaded(move |files| load(files, node)).map(Self)
    }

    /// Returns the node that the certificate names.
    pub(crate) fn number(&self) -> NodeId {
        self.0.get().name.node
    }

    /// Reloads the files when they change, and logs any problems with them. Never returns.
    pub(crate) async fn watch(&self) {
        self.0.watch().await;
    }

    /// Accepts a connection and returns it with the node that the certificate of the peer names.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, NodeId), TlsError> {
        let loaded = self.0.get();
        let handshake = TlsAcceptor::from(Arc::clone(&loaded.server)).accept(stream);
        let stream = within_limit(handshake).await?;
        let name = peer_name(stream.get_ref().1.peer_certificates())?;
        if name.cluster != loaded.name.cluster {
            return Err(TlsError(format!(
                "the certificate of the peer is {name}, but this node belongs to the cluster {}",
                loaded.name.cluster
            )));
        }
        Ok((TlsStream::Server(stream), name.node))
    }

    /// Secures a connection to a node of this cluster. Its certificate must name `node`, if that is known. Also returns the
    /// node that it names.
    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        node: Option<NodeId>,
    ) -> Result<(TlsStream<TcpStream>, NodeId), TlsError> {
        let loaded = self.0.get();
        let server_name = ServerName::try_from(SERVER_NAME).map_err(TlsError::new)?;
        let handshake = TlsConnector::from(Arc::clone(&loaded.client)).connect(server_name, stream);
        let stream = within_limit(handshake).await?;
        let name = peer_name(stream.get_ref().1.peer_certificates())?;
        let expected = PeerName {
            cluster: loaded.name.cluster.clone(),
            node: node.unwrap_or(name.node),
        };
        if name != expected {
            return Err(TlsError(format!(
                "the certificate of the peer is {name}, expected {expected}; correct {PEERS} or the certificate of \
                 that node"
            )));
        }
        Ok((TlsStream::Client(stream), name.node))
    }
}

async fn within_limit<T>(
    handshake: impl Future<Output = std::io::Result<T>>,
) -> Result<T, TlsError> {
    match tokio::time::timeout(HANDSHAKE_MAX, handshake).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(TlsError(format!(
            "the TLS handshake failed: {}",
            root_cause(&error)
        ))),
        Err(_) => Err(TlsError(format!(
            "no TLS handshake within {HANDSHAKE_MAX:?}"
        ))),
    }
}

/// Returns the name in the first certificate of a chain.
fn peer_name(chain: Option<&[CertificateDer<'_>]>) -> Result<PeerName, TlsError> {
    let certificate = chain
        .and_then(<[_]>::first)
        .ok_or_else(|| TlsError::new("there is no certificate"))?;
    let parsed = webpki::EndEntityCert::try_from(certificate)
        .map_err(|error| TlsError(format!("the certificate cannot be parsed: {error}")))?;
    let mut names = parsed
        .valid_uri_names()
        .filter(|uri| uri.starts_with(SCHEME));
    let name = match (names.next(), names.next()) {
        (Some(uri), None) => PeerName::parse(uri),
        _ => None,
    };
    name.ok_or_else(|| {
        TlsError::new(
            "the certificate does not name one node; its alternative names need exactly one URI of the form \
             quorate://CLUSTER/node/N (`quorate cluster certs` creates such certificates)",
        )
    })
}

fn load(files: &CertFiles, node: NodeId) -> Result<Loaded, TlsError> {
    let chain = files.chain()?;
    let name = peer_name(Some(&chain))?;
    if name.node != node && node.0 != 0 {
        return Err(TlsError(format!(
            "the certificate is {name}, but this is node {node}; give each node its own certificate \
             ({PEER_TLS_CERT})"
        )));
    }
    let verifier = AuthorityVerifier {
        roots: files.roots()?,
        algorithms: provider()?.signature_verification_algorithms,
    };
    if let Some((own, intermediates)) = chain.split_first()
        && let Err(error) = verifier.verify(own, intermediates, UnixTime::now())
    {
        tracing::warn!(
            %error,
            "other nodes reject the certificate of this node if they trust the same authorities; correct \
             {PEER_TLS_CERT} or {PEER_TLS_CA}, which needs no restart"
        );
    }
    Ok(Loaded {
        name,
        server: files.server(&[&version::TLS13], &[])?.into(),
        client: Arc::new(files.client(&[&version::TLS13], Some(Arc::new(verifier)))?),
    })
}

/// Verifies the chain, the dates and the usage of a certificate, but no host name. [`PeerTls::connect`] checks the name
/// of the replica instead.
#[derive(Debug)]
struct AuthorityVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AuthorityVerifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), RustlsError> {
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(certificate)?,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )
    }
}

impl ServerCertVerifier for AuthorityVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, RustlsError> {
        self.verify(end_entity, intermediates, now)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, RustlsError> {
        Err(RustlsError::General("only TLS 1.3 is enabled".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, RustlsError> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(all(test, feature = "certs"))]
#[allow(clippy::unwrap_used, reason = "a test")]
mod tests {
    use super::*;
    use crate::tls::certs::{CertificateAuthority, Issued, authority_params};
    use crate::types::Name;
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{CertificateParams, Issuer, KeyPair, SanType, date_time_ymd};
    use std::path::Path;
    use tokio::net::TcpListener;

    const OWN: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    /// Writes the files of a replica.
    fn files(dir: &Path, authority: &CertificateAuthority, issued: &Issued) -> CertFiles {
        let path = |name: &str, text: &str| {
            let path = dir.join(name);
            std::fs::write(&path, text).unwrap();
            path
        };
        CertFiles {
            ca_pem: None,
            own: Some((path("crt", &issued.cert), path("key", &issued.key))),
            ca: Some(path("ca", &authority.issued().cert)),
        }
    }

    /// Whether a replica accepts a connection from a peer with these files.
    async fn accepts(
        own: &PeerTls,
        peer: &CertFiles,
        version: &'static rustls::SupportedProtocolVersion,
    ) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let verifier = AuthorityVerifier {
            roots: peer.roots().unwrap(),
            algorithms: provider().unwrap().signature_verification_algorithms,
        };
        let client = peer.client(&[version], Some(Arc::new(verifier)));
        let client = TlsConnector::from(Arc::new(client.unwrap()));
        let name = ServerName::try_from(SERVER_NAME).unwrap();
        let (accepted, _peer) = tokio::join!(
            async { own.accept(listener.accept().await.unwrap().0).await },
            async {
                let stream = TcpStream::connect(address).await.unwrap();
                client.connect(name, stream).await
            }
        );
        accepted.is_ok_and(|(_, node)| node == PEER)
    }

    /// Whether a replica continues a connection to a peer with these files.
    async fn connects(own: &PeerTls, peer: &CertFiles) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = peer.server(&[&version::TLS13], &[]).unwrap();
        let (connected, _peer) = tokio::join!(
            async {
                let stream = TcpStream::connect(address).await.unwrap();
                own.connect(stream, Some(PEER)).await
            },
            async {
                let stream = listener.accept().await.unwrap().0;
                TlsAcceptor::from(Arc::new(server)).accept(stream).await
            }
        );
        connected.is_ok()
    }

    #[tokio::test]
    async fn a_peer_needs_a_certificate_and_tls_1_3() {
        let dir = tempfile::tempdir().unwrap();
        let authority = CertificateAuthority::create(&Name::new("payments").unwrap()).unwrap();
        let own = files(dir.path(), &authority, &authority.peer(OWN, 1).unwrap());
        let own = PeerTls::open(&own, OWN).unwrap();
        let peer = files(dir.path(), &authority, &authority.peer(PEER, 1).unwrap());
        assert!(accepts(&own, &peer, &version::TLS13).await);
        assert!(!accepts(&own, &peer, &version::TLS12).await);
        let anonymous = CertFiles { own: None, ..peer };
        assert!(!accepts(&own, &anonymous, &version::TLS13).await);
    }

    /// Only a valid certificate that names one node of this cluster is accepted, even if the authority of the cluster
    /// has signed others.
    #[tokio::test]
    async fn other_certificates_of_the_same_authority_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = Name::new("payments").unwrap();
        let authority = CertificateAuthority::create(&cluster).unwrap();
        let own = files(dir.path(), &authority, &authority.peer(OWN, 1).unwrap());
        let own = PeerTls::open(&own, OWN).unwrap();
        let uri = |text: &str| SanType::URI(text.try_into().unwrap());
        let node_2 = || uri("quorate://payments/node/2");
        let sign = |change: &dyn Fn(&mut CertificateParams)| {
            let mut params = CertificateParams::default();
            params.subject_alt_names = vec![node_2()];
            params.extended_key_usages = vec![ServerAuth, ClientAuth];
            change(&mut params);
            let ca_key = KeyPair::from_pem(&authority.issued().key).unwrap();
            let issuer = Issuer::new(authority_params(&cluster), ca_key);
            let key = KeyPair::generate().unwrap();
            Issued {
                cert: params.signed_by(&key, &issuer).unwrap().pem(),
                key: key.serialize_pem(),
            }
        };
        let cases: [(&str, Issued, (bool, bool)); 11] = [
            ("node 2", sign(&|_| {}), (true, true)),
            (
                "a client",
                authority.client("ops", 1).unwrap(),
                (false, false),
            ),
            (
                "the API",
                authority.server(&["node-2".to_owned()], 1).unwrap(),
                (false, false),
            ),
            (
                "only a common name",
                sign(&|params| {
                    params.subject_alt_names.clear();
                    let name = &mut params.distinguished_name;
                    name.push(rcgen::DnType::CommonName, "quorate://payments/node/2");
                }),
                (false, false),
            ),
            (
                "a host name",
                sign(&|params| {
                    params.subject_alt_names = vec![SanType::DnsName("node-2".try_into().unwrap())];
                }),
                (false, false),
            ),
            (
                "two nodes",
                sign(&|params| {
                    let other = uri("quorate://payments/node/3");
                    params.subject_alt_names.push(other);
                }),
                (false, false),
            ),
            (
                "another cluster",
                sign(&|params| params.subject_alt_names = vec![uri("quorate://orders/node/2")]),
                (false, false),
            ),
            (
                "servers only",
                sign(&|params| params.extended_key_usages = vec![ServerAuth]),
                (false, true),
            ),
            (
                "clients only",
                sign(&|params| params.extended_key_usages = vec![ClientAuth]),
                (true, false),
            ),
            (
                "expired",
                sign(&|params| params.not_after = date_time_ymd(2020, 1, 1)),
                (false, false),
            ),
            (
                "not valid yet",
                sign(&|params| params.not_before = date_time_ymd(4000, 1, 1)),
                (false, false),
            ),
        ];
        for (what, issued, expected) in cases {
            let files = files(dir.path(), &authority, &issued);
            let accepted = accepts(&own, &files, &version::TLS13).await;
            assert_eq!((accepted, connects(&own, &files).await), expected, "{what}");
        }
    }
}

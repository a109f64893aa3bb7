//! The cryptography of all TLS connections: the `ring` provider of rustls, and the key exchange
//! X25519MLKEM768.
//!
//! Go clients and the API server prefer that group, and send their key share for it. Without it, rustls asks
//! for P-384, which costs both sides a round trip and more CPU time.
//!
//! The provider aws-lc-rs has the group, too. docs/contributing/design.md says why pods-api does not use it.
//! Do not enable it beside `ring`: with both providers, each `builder()` of rustls panics. The crate `ml-kem`
//! is portable Rust, so it runs on every CPU.

use std::io;
use std::sync::Arc;

use ml_kem::{Decapsulate as _, DecapsulationKey768, Encapsulate as _, EncapsulationKey768, KeyExport as _};
use ring::rand::{SystemRandom, generate};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::crypto::ring::kx_group::X25519;
use tokio_rustls::rustls::crypto::{
    ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup,
};
use tokio_rustls::rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion, ServerConfig, server};
use tokio_rustls::server::TlsStream;

const X25519_BYTES: usize = 32;
const INVALID_SHARE: Error = Error::PeerMisbehaved(PeerMisbehaved::InvalidKeyShare);

/// The group of draft-ietf-tls-ecdhe-mlkem. In both key shares and in the secret, the part of ML-KEM comes
/// first.
#[derive(Debug)]
struct X25519MlKem768;

struct ClientKeys {
    ml_kem: DecapsulationKey768,
    x25519: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

pub fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "for its lack of the group that this adds")]
    let mut provider = tokio_rustls::rustls::crypto::ring::default_provider();
    provider.kx_groups.insert(0, &X25519MlKem768);
    Arc::new(provider)
}

/// Accepts TLS connections with the cheapest key exchange that is safe.
///
/// For a client without the hybrid group, rustls prefers P-384, although such a client sends its key share
/// for X25519. So only a client that offers nothing else gets the configuration with P-384.
pub struct Acceptor {
    usual: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl Acceptor {
    pub fn new<E>(configure: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig, E>) -> Result<Self, E> {
        let mut usual = Arc::unwrap_or_clone(provider());
        usual.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        Ok(Self { usual: configure(usual.into())?.into(), with_p384: configure(provider())?.into() })
    }

    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, socket: S) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(server::Acceptor::default(), socket).await?;
        let mut groups = self.usual.crypto_provider().kx_groups.iter().map(|group| group.name());
        let offered = start.client_hello().named_groups();
        let is_usual = offered.is_some_and(|offered| groups.any(|group| offered.contains(&group)));
        let config = if is_usual { &self.usual } else { &self.with_p384 };
        start.into_stream(Arc::clone(config)).await
    }
}

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let ml_kem = DecapsulationKey768::from_seed(random::<64>()?.into());
        let x25519 = X25519.start()?;
        let share = [&ml_kem.encapsulation_key().to_bytes()[..], x25519.pub_key()].concat();
        Ok(Box::new(ClientKeys { ml_kem, x25519, share }))
    }

    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let (ml_kem_share, x25519_share) = split(client_share)?;
        let key = EncapsulationKey768::new(ml_kem_share.try_into().map_err(|_| INVALID_SHARE)?)
            .map_err(|_| INVALID_SHARE)?;
        let (ciphertext, secret) = key.encapsulate();
        let x25519 = X25519.start_and_complete(x25519_share)?;
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [&ciphertext[..], &x25519.pub_key].concat(),
            secret: [&secret[..], x25519.secret.secret_bytes()].concat().into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

impl ActiveKeyExchange for ClientKeys {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, x25519) = split(server_share)?;
        let secret = self.ml_kem.decapsulate(ciphertext.try_into().map_err(|_| INVALID_SHARE)?);
        Ok([&secret[..], self.x25519.complete(x25519)?.secret_bytes()].concat().into())
    }

    /// An older server uses this share without another round trip.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((NamedGroup::X25519, self.x25519.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        self.x25519.complete(server_share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

/// Splits a key share into its parts for ML-KEM and for X25519.
fn split(share: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let ml_kem_bytes = share.len().checked_sub(X25519_BYTES).ok_or(INVALID_SHARE)?;
    Ok(share.split_at(ml_kem_bytes))
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    Ok(generate(&SystemRandom::new()).map_err(|_| Error::FailedToGetRandomBytes)?.expose())
}

#[cfg(test)]
mod tests {
    use tokio_rustls::TlsConnector;
    use tokio_rustls::rustls::crypto::ring::kx_group::SECP384R1;
    use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
    use tokio_rustls::rustls::version::{TLS12, TLS13};
    use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

    use super::*;

    /// No groups stand for those of pods-api.
    async fn negotiate(
        [client, server]: [&[&'static dyn SupportedKxGroup]; 2],
        version: &'static SupportedProtocolVersion,
    ) -> NamedGroup {
        let with = |provider: Arc<CryptoProvider>, groups: &[_]| match groups {
            [] => provider,
            _ => Arc::new(CryptoProvider { kx_groups: groups.into(), ..Arc::unwrap_or_clone(provider) }),
        };
        let client = with(provider(), client);
        let (identity, mut roots) =
            (rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap(), RootCertStore::empty());
        roots.add(identity.cert.der().clone()).unwrap();
        let client = ClientConfig::builder_with_provider(client).with_protocol_versions(&[version]).unwrap();
        let client = TlsConnector::from(Arc::new(client.with_root_certificates(roots).with_no_client_auth()));
        let server = Acceptor::new(|provider| {
            let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
            ServerConfig::builder_with_provider(with(provider, server))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(vec![identity.cert.der().clone()], key.into())
        })
        .unwrap();
        let (one, other) = tokio::io::duplex(64 << 10);
        let accept = server.accept(other);
        let (stream, _) = tokio::try_join!(client.connect("node".try_into().unwrap(), one), accept).unwrap();
        stream.get_ref().1.negotiated_key_exchange_group().unwrap().name()
    }

    #[tokio::test]
    async fn peers_use_the_hybrid_group_if_both_have_it() {
        assert_eq!(negotiate([&[], &[]], &TLS13).await, NamedGroup::X25519MLKEM768);
        assert_ne!(negotiate([&[], &[]], &TLS12).await, NamedGroup::X25519MLKEM768);
        for old in [X25519, SECP384R1] {
            assert_eq!(negotiate([&[old], &[]], &TLS13).await, old.name());
            assert_eq!(negotiate([&[], &[old]], &TLS13).await, old.name());
        }
    }

    #[tokio::test]
    async fn old_client_is_not_asked_for_p384() {
        for version in [&TLS12, &TLS13] {
            assert_eq!(negotiate([&[X25519, SECP384R1], &[]], version).await, NamedGroup::X25519);
        }
    }

    #[test]
    fn invalid_shares_are_errors() {
        // The last has the length of a key, but its coefficients are out of range.
        for share in [vec![], vec![7; X25519_BYTES], vec![7; 5000], vec![0xff; 1184 + X25519_BYTES]] {
            assert!(X25519MlKem768.start_and_complete(&share).is_err());
            assert!(X25519MlKem768.start().unwrap().complete(&share).is_err());
        }
    }
}

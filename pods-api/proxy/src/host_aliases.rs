//! Checks that the host alias of each moved pod leads to this server.
//!
//! An alias has the cluster IP of the chart's Service, and cannot change. It leads nowhere if that Service
//! was created anew, or if kube-proxy does not work. Only a connection shows both.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use crate::injection::Injection;
use pods_api_core::pod::{PodStore, Snapshot};
use pods_api_net::tls::provider;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::lock;

const NAME: &str = "kubernetes.default.svc";
const SERVICE_PORT: u16 = 443;

/// The authors of pods choose the addresses, so the server connects to only a few.
const MAX_ADDRESSES: usize = 4;

const TIMEOUT: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(30);
/// The pause before the first check, and before a failed connection is tried again.
const SHORT_INTERVAL: Duration = Duration::from_secs(3);

/// The results of the last check.
pub(super) struct HostAliases {
    /// The CA certificate of this server, as PEM.
    authority: String,
    /// The thread `http` writes them, and the report reads them.
    failures: Mutex<BTreeMap<IpAddr, Arc<io::Error>>>,
}

/// A pod at whose host alias the last check has not reached this server.
pub(super) struct AliasFailure {
    /// `NAMESPACE/NAME`.
    pod: String,
    address: IpAddr,
    error: Arc<io::Error>,
}

impl AliasFailure {
    /// Whether the alias does not work. False if the node has no route to the address, so that it cannot be
    /// checked: pods have a default route, also if the node has none.
    pub(super) fn is_problem(&self) -> bool {
        self.error.kind() != io::ErrorKind::NetworkUnreachable
    }
}

impl fmt::Display for AliasFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pod, address, error } = self;
        if self.is_problem() {
            write!(
                f,
                "in the pod {pod}, {NAME} is {address}, which does not lead to pods-api: {error}; if the Service local-pods-api \
                 has another cluster IP, recreate the pod; otherwise check kube-proxy, or set agents.hostAlias=false"
            )
        } else {
            write!(
                f,
                "the host alias of the pod {pod} is not checked, because the node has no route to {address}"
            )
        }
    }
}

impl HostAliases {
    pub(super) fn new(authority: &str) -> Self {
        Self { authority: authority.to_owned(), failures: Mutex::default() }
    }

    /// Returns the pods whose alias has failed the last check.
    pub(super) fn failures(&self, pods: &Snapshot) -> Vec<AliasFailure> {
        let errors = lock(&self.failures).clone();
        if errors.is_empty() {
            return Vec::new();
        }
        let failure_of = |(pod, address)| {
            let error = errors.get(&address)?.clone();
            Some(AliasFailure { pod, address, error })
        };
        aliases(pods).filter_map(failure_of).collect()
    }

    /// Checks regularly that the address which agents have for [`NAME`] in their `hostAliases` leads to this
    /// server, and stores the failures for the report. Begins once the server is ready. Never returns.
    pub(super) async fn keep_checked(&self, store: &PodStore) {
        while !store.readiness().is_ready() {
            sleep(SHORT_INTERVAL).await;
        }
        loop {
            let addresses: BTreeSet<_> = aliases(&store.load()).map(|(_, address)| address).collect();
            let mut failures = BTreeMap::new();
            for address in addresses.into_iter().take(MAX_ADDRESSES) {
                if self.connect(address).await.is_ok() {
                    continue;
                }
                // Only a second failure counts.
                sleep(SHORT_INTERVAL).await;
                if let Err(error) = self.connect(address).await {
                    failures.insert(address, Arc::new(error));
                }
            }
            *lock(&self.failures) = failures;
            sleep(INTERVAL).await;
        }
    }

    /// Makes a TLS handshake, and sends no request.
    async fn connect(&self, address: IpAddr) -> io::Result<()> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(self.authority.as_bytes()).flatten());
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config.map_err(io::Error::other)?.with_root_certificates(roots).with_no_client_auth();
        let handshake = async {
            let socket = TcpStream::connect((address, SERVICE_PORT)).await?;
            let name = NAME.try_into().expect("it is a DNS name");
            TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
            Ok(())
        };
        timeout(TIMEOUT, handshake).await?
    }
}

/// The name and the alias of each moved pod that has not finished.
fn aliases(pods: &Snapshot) -> impl Iterator<Item = (String, IpAddr)> {
    let agents = pods.agents().filter(|pod| !pod.view().is_finished());
    agents.filter_map(|pod| {
        let address = Injection::of(pod.view().spec)?.host_alias?;
        Some((format!("{}/{}", pod.namespace(), pod.name()), address))
    })
}

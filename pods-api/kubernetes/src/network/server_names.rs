//! The names for which the certificate of the server is valid.
//!
//! A client that has read pods from the kubelet or the API server must be able to keep the name that it
//! verifies.

use std::net::IpAddr;

use pods_api_core::pod::NodeName;
use rcgen::SanType;
use rustls_pki_types::{CertificateDer, DnsName};
use x509_parser::prelude::{FromDer as _, GeneralName, GeneralSubtree, X509Certificate};

/// The names of the API server inside a cluster. Some clients verify one of them whatever address they
/// connect to. The host alias of a moved pod has the same names.
const API_SERVER: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// Returns the address of the server, and its names: those of the node, of the host and of the API server.
///
/// Leaves out names that one of the `authorities` must not certify. Clients would reject the whole
/// certificate.
pub(super) fn server_names(
    address: IpAddr,
    node: Option<&NodeName>,
    authorities: &[CertificateDer<'_>],
) -> Vec<SanType> {
    // In a container, the host name can differ from that of the node.
    let host = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
    let own = [node.map(NodeName::as_str), Some(&*host), address.is_loopback().then_some("localhost")];

    let mut names = vec![SanType::IpAddress(address)];
    for name in own.into_iter().flatten().chain(API_SERVER) {
        let is_allowed = DnsName::try_from(name).is_ok()
            && authorities.iter().all(|authority| may_certify(authority, name));
        if !is_allowed {
            continue;
        }
        let Ok(entry) = name.try_into().map(SanType::DnsName) else { continue };
        if !names.contains(&entry) {
            names.push(entry);
        }
    }
    names
}

/// Whether the name constraints of an authority allow a name (RFC 5280, section 4.2.1.10).
fn may_certify(authority: &CertificateDer<'_>, name: &str) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(authority) else { return false };
    let constraints = match certificate.name_constraints() {
        Ok(Some(extension)) => extension.value,
        Ok(None) => return true,
        Err(_) => return false,
    };
    let permitted = domains(constraints.permitted_subtrees.as_deref());
    let excluded = domains(constraints.excluded_subtrees.as_deref());

    let is_permitted = permitted.is_empty() || permitted.iter().any(|domain| is_in_domain(name, domain));
    let is_excluded = excluded.iter().any(|domain| is_in_domain(name, domain));
    is_permitted && !is_excluded
}

/// The DNS domains in a list of name constraints, in lower case.
fn domains(subtrees: Option<&[GeneralSubtree<'_>]>) -> Vec<String> {
    let domain = |subtree: &GeneralSubtree<'_>| match subtree.base {
        GeneralName::DNSName(domain) => Some(domain.to_lowercase()),
        _ => None,
    };
    subtrees.unwrap_or_default().iter().filter_map(domain).collect()
}

/// An empty domain contains all names. One that begins with a dot does not contain itself.
fn is_in_domain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|start| {
        start.is_empty() || start.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}

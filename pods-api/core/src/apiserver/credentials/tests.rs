//! Tests all forms of credentials with a server that responds with the credentials it received.

mod api_server;
mod kubectl;

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::{PermissionsExt as _, symlink};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pods_api_testnode::cannot_run;
use tempfile::TempDir;

use super::*;
use api_server::{ApiServer, ClientCertificate};

/// Uses a temporary directory as root, and no environment variables.
fn discovery(root: &TempDir) -> Discovery {
    Discovery {
        kubeconfig: None,
        kubeconfig_variable: None,
        service: None,
        proxies: ProxyVariables::default(),
        root: root.path().into(),
    }
}

fn write(root: &TempDir, path: &str, content: impl AsRef<[u8]>) {
    let path = root.path().join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

/// Replaces a file or link atomically, like the kubelet.
fn replace_link(root: &TempDir, target: &str, link: &str) {
    let [new, link] = ["new-link", link].map(|path| root.path().join(path));
    symlink(target, &new).unwrap();
    fs::rename(new, link).unwrap();
}

/// A kubeconfig for the server, with the user's fields in YAML flow style.
fn kubeconfig(server: &ApiServer, user: &str) -> String {
    let authority = BASE64.encode(server.authority());
    format!(
        "apiVersion: v1\n\
         kind: Config\n\
         clusters:\n\
         - name: here\n  \
           cluster: {{server: 'https://{}', certificate-authority-data: {authority}}}\n\
         contexts:\n\
         - name: here\n  \
           context: {{cluster: here, user: me}}\n\
         current-context: here\n\
         users:\n\
         - name: me\n  \
           user: {{{user}}}\n",
        server.address
    )
}

/// Returns the credentials that the server received from the current client.
async fn ask(credentials: &mut Credentials) -> String {
    let request = http::Request::get("/").body(Vec::new()).unwrap();
    credentials.client().unwrap().request_text(request).await.unwrap()
}

fn error(discovery: &Discovery) -> String {
    Credentials::find(discovery).map(|found| found.description()).unwrap_err().to_string()
}

#[tokio::test]
async fn every_form_of_kubeconfig_authenticates() {
    let server = ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let root = TempDir::new().unwrap();
    let ClientCertificate { certificate, key } = server.issue("system:node:worker-1");
    write(&root, "client.crt", &certificate);
    write(&root, "client.key", &key);
    write(&root, "both.pem", certificate.clone() + &key);
    write(&root, "token", "from-file\n");
    let embedded = format!(
        "client-certificate-data: {}, client-key-data: {}",
        BASE64.encode(&certificate),
        BASE64.encode(&key)
    );
    let absolute = format!(
        "client-certificate: {path}, client-key: {path}",
        path = root.path().join("both.pem").display()
    );
    for (user, name, expected) in [
        (&*embedded, Some("worker-1"), "user system:node:worker-1, token -"),
        (&*absolute, Some("worker-1"), "user system:node:worker-1, token -"),
        (
            "client-certificate: client.crt, client-key: client.key",
            Some("worker-1"),
            "user system:node:worker-1, token -",
        ),
        ("token: in-line", None, "user -, token in-line"),
        ("tokenFile: token", None, "user -, token from-file"),
    ] {
        write(&root, "config", kubeconfig(&server, user));
        let kubeconfig = Some(root.path().join("config"));
        let mut credentials = Credentials::find(&Discovery { kubeconfig, ..discovery(&root) }).unwrap();
        assert_eq!(credentials.node_name().map(NodeName::as_str), name, "{user}");
        let seen = ask(&mut credentials).await;
        assert!(seen.ends_with(expected), "{user}: {seen}");
    }
}

#[tokio::test]
async fn client_uses_the_renewed_certificate_of_the_kubelet() {
    let server = ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let root = TempDir::new().unwrap();
    for node in ["first", "second"] {
        let ClientCertificate { certificate, key } = server.issue(&format!("system:node:{node}"));
        write(&root, &format!("var/lib/kubelet/pki/{node}.pem"), certificate + &key);
    }
    let current = "var/lib/kubelet/pki/kubelet-client-current.pem";
    replace_link(&root, "first.pem", current);
    let path = root.path().join(current);
    let user = format!("client-certificate: {path}, client-key: {path}", path = path.display());
    write(&root, "etc/kubernetes/kubelet.conf", kubeconfig(&server, &user));

    let mut credentials = Credentials::find(&discovery(&root)).unwrap();
    assert_eq!(credentials.node_name(), Some(&"first".into()));
    assert_eq!(ask(&mut credentials).await, "connection 1: user system:node:first, token -");
    assert_eq!(ask(&mut credentials).await, "connection 1: user system:node:first, token -");

    replace_link(&root, "second.pem", current);
    assert_eq!(ask(&mut credentials).await, "connection 2: user system:node:second, token -");
    assert_eq!(credentials.node_name(), Some(&"second".into()));

    // If the file is missing, the client keeps the old certificate.
    fs::remove_file(path).unwrap();
    assert_eq!(ask(&mut credentials).await, "connection 2: user system:node:second, token -");
}

#[tokio::test]
async fn service_account_works_with_an_ipv6_address_and_a_renewed_token() {
    let server = match ApiServer::start(Ipv6Addr::LOCALHOST.into()).await {
        Ok(server) => server,
        Err(error) => return cannot_run(&format!("no IPv6 on loopback: {error}")),
    };
    let root = TempDir::new().unwrap();
    let mounted = "var/run/secrets/kubernetes.io/serviceaccount";
    for version in ["first", "second"] {
        write(&root, &format!("{mounted}/{version}/ca.crt"), server.authority());
        write(&root, &format!("{mounted}/{version}/token"), version);
    }
    // The kubelet updates all files of a volume at once by replacing the symlink `..data`.
    replace_link(&root, "first", &format!("{mounted}/..data"));
    replace_link(&root, "..data/ca.crt", &format!("{mounted}/ca.crt"));
    replace_link(&root, "..data/token", &format!("{mounted}/token"));

    let service = Some(("::1".into(), server.address.port().to_string()));
    let mut credentials = Credentials::find(&Discovery { service, ..discovery(&root) }).unwrap();
    assert_eq!(credentials.node_name(), None);
    let description = format!("https://{}/ with the service account of this pod", server.address);
    assert_eq!(credentials.description(), description);
    assert_eq!(ask(&mut credentials).await, "connection 1: user -, token first");

    replace_link(&root, "second", &format!("{mounted}/..data"));
    assert_eq!(ask(&mut credentials).await, "connection 2: user -, token second");
}

#[tokio::test]
async fn key_that_does_not_match_the_certificate_is_an_error() {
    let server = ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let root = TempDir::new().unwrap();
    let [first, second] = ["first", "second"].map(|name| server.issue(name));
    write(&root, "client.crt", &first.certificate);
    write(&root, "client.key", &second.key);
    write(&root, "config", kubeconfig(&server, "client-certificate: client.crt, client-key: client.key"));
    let kubeconfig = Some(root.path().join("config"));
    let mut credentials = Credentials::find(&Discovery { kubeconfig, ..discovery(&root) }).unwrap();
    let error = credentials.client().map(drop).unwrap_err().to_string();
    assert!(error.starts_with("cannot use --kubeconfig ") && error.contains("key"), "{error}");

    write(&root, "client.crt", &second.certificate);
    assert_eq!(ask(&mut credentials).await, "connection 1: user second, token -");
}

#[tokio::test]
async fn plugin_runs_again_when_its_certificate_expires() {
    let server = ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let root = TempDir::new().unwrap();
    // The plugin prints the current credential.
    write(&root, "plugin", "#!/bin/sh\nexec cat \"${0%/*}/credential\"\n");
    fs::set_permissions(root.path().join("plugin"), fs::Permissions::from_mode(0o755)).unwrap();
    let print = |name: &str, expires: &str| {
        let ClientCertificate { certificate, key } = server.issue(name);
        let status = serde_json::json!({
            "clientCertificateData": certificate, "clientKeyData": key, "expirationTimestamp": expires,
        });
        let credential = serde_json::json!({
            "apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": status,
        });
        write(&root, "credential", credential.to_string());
    };
    let command = root.path().join("plugin");
    let user = format!(
        "exec: {{apiVersion: client.authentication.k8s.io/v1, command: {}, interactiveMode: Never}}",
        command.display()
    );
    write(&root, "var/lib/kubelet/kubeconfig", kubeconfig(&server, &user));

    print("first", "2020-01-01T00:00:00Z");
    let mut credentials = Credentials::find(&discovery(&root)).unwrap();
    assert_eq!(ask(&mut credentials).await, "connection 1: user first, token -");
    print("second", "2120-01-01T00:00:00Z");
    assert_eq!(ask(&mut credentials).await, "connection 2: user second, token -");
    print("third", "2120-01-01T00:00:00Z");
    assert_eq!(ask(&mut credentials).await, "connection 2: user second, token -");
}

/// A valid kubeconfig, for tests that do not connect.
fn any_kubeconfig(server: &str) -> String {
    format!(
        "clusters: [{{name: c, cluster: {{server: 'https://{server}'}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c}}}}]\n\
         current-context: c\n"
    )
}

#[test]
fn flags_precede_the_service_account_and_that_precedes_the_kubelet() {
    let root = TempDir::new().unwrap();
    write(&root, "etc/kubernetes/kubelet.conf", any_kubeconfig("node"));
    write(&root, "var/run/secrets/kubernetes.io/serviceaccount/ca.crt", "");
    write(&root, "var/run/secrets/kubernetes.io/serviceaccount/token", "t");
    write(&root, "variable", any_kubeconfig("variable"));
    write(&root, "flag", any_kubeconfig("flag"));
    let path = |name| root.path().join(name);

    let mut discovery = discovery(&root);
    let found = |discovery: &Discovery| Credentials::find(discovery).unwrap().description();
    let kubelet = format!(
        "https://node/ with the kubelet's {} (kubeadm, kind, minikube, Kubespray, Canonical Kubernetes)",
        path("etc/kubernetes/kubelet.conf").display()
    );
    assert_eq!(found(&discovery), kubelet);
    discovery.kubeconfig_variable = Some("".into());
    discovery.service = Some(("10.0.0.1".into(), "443".into()));
    assert_eq!(found(&discovery), "https://10.0.0.1:443/ with the service account of this pod");
    let variable = std::env::join_paths([path("variable"), path("flag")]).unwrap();
    discovery.kubeconfig_variable = Some(variable.clone());
    assert_eq!(found(&discovery), format!("https://variable/ with KUBECONFIG={}", variable.display()));
    discovery.kubeconfig = Some(path("flag"));
    assert_eq!(found(&discovery), format!("https://flag/ with --kubeconfig {}", path("flag").display()));
}

#[test]
fn unusable_candidate_is_skipped_unless_the_user_specified_it() {
    let root = TempDir::new().unwrap();
    let of_openshift = "kind: KubeletConfiguration\napiVersion: kubelet.config.k8s.io/v1beta1\n";
    write(&root, "etc/kubernetes/kubelet.conf", of_openshift);
    write(&root, "var/lib/k0s/kubelet.conf", any_kubeconfig("k0s"));
    let mut discovery = discovery(&root);
    // A pod without `automountServiceAccountToken`.
    discovery.service = Some(("10.0.0.1".into(), "443".into()));
    let description = Credentials::find(&discovery).unwrap().description();
    let [ca, conf] = ["var/run/secrets/kubernetes.io/serviceaccount/ca.crt", "etc/kubernetes/kubelet.conf"]
        .map(|path| root.path().join(path));
    assert!(description.starts_with("https://k0s/ with the kubelet's "), "{description}");
    let no_file = format!("; cannot use the service account of this pod: {}: No such file", ca.display());
    assert!(description.contains(&no_file), "{description}");
    let no_context = format!("{}: failed to determine current context", conf.display());
    assert!(description.ends_with(&no_context), "{description}");

    discovery.kubeconfig = Some(conf.clone());
    let named = format!("cannot use --kubeconfig {0}: {0}: failed to determine", conf.display());
    assert!(error(&discovery).starts_with(&named), "{}", error(&discovery));
    discovery.kubeconfig = Some("/no/such/file".into());
    let missing = "cannot use --kubeconfig /no/such/file: /no/such/file: No such file or directory";
    assert!(error(&discovery).starts_with(missing), "{}", error(&discovery));
}

#[test]
fn error_describes_the_search_and_the_fix() {
    let root = TempDir::new().unwrap();
    let nothing = error(&discovery(&root));
    for part in [
        "KUBERNETES_SERVICE_HOST is not set",
        "no kubeconfig of a kubelet",
        "set --kubeconfig PATH",
        "with a service account",
    ] {
        assert!(nothing.contains(part), "{part}: {nothing}");
    }
    let user = "users: [{name: c, user: {client-certificate: /no/such.pem, client-key: /no/such.pem}}]\n";
    let with_user = any_kubeconfig("node").replace("cluster: c}", "cluster: c, user: c}") + user;
    write(&root, "etc/kubernetes/kubelet.conf", with_user);
    let unusable = error(&discovery(&root));
    assert!(
        unusable.contains("kubelet.conf (kubeadm, ") && unusable.contains(": /no/such.pem: No such file"),
        "{unusable}"
    );
}

#[test]
fn error_in_a_kubeconfig_has_the_line_and_no_secret() {
    let root = TempDir::new().unwrap();
    for broken in [
        "users:\n- name: me\n  user: {token: SECRET\n",
        "users:\n- name: me\n  user: SECRET\n",
        "users:\n- name: me\n  user:\n    token: SECRET\n   exec: x\n",
        "users:\n- name: me\n  user:\n    token: [SECRET]\n",
        "users: SECRET\n",
        "SECRET",
    ] {
        write(&root, "config", broken);
        let kubeconfig = Some(root.path().join("config"));
        let error = error(&Discovery { kubeconfig, ..discovery(&root) });
        assert!(!error.contains("SECRET"), "{error}");
        assert!(error.contains("line "), "{error}");
    }
}

#[tokio::test]
async fn connector_has_no_credentials_of_the_kubeconfig() {
    let server = ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap();
    let root = TempDir::new().unwrap();
    let ClientCertificate { certificate, key } = server.issue("system:node:n1");
    write(&root, "client.pem", certificate + &key);
    write(
        &root,
        "config",
        kubeconfig(&server, "client-certificate: client.pem, client-key: client.pem, token: own"),
    );
    let discovery = Discovery { kubeconfig: Some(root.path().join("config")), ..discovery(&root) };
    let mut credentials = Credentials::find(&discovery).unwrap();
    assert_eq!(ask(&mut credentials).await, "connection 1: user system:node:n1, token own");

    let connector = credentials.connector().unwrap();
    assert_eq!(*connector.authorities, server.authority());
    let stream = connector.connect(crate::apiserver::connector::HttpVersion::Http1).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let response = sender.send_request(http::Request::new(axum::body::Body::empty())).await.unwrap();
    let body = axum::body::to_bytes(axum::body::Body::new(response.into_body()), usize::MAX).await.unwrap();
    assert_eq!(body, "connection 2: user -, token -");

    write(&root, "config", kubeconfig(&server, ""));
    let refusal = credentials.connector().err().unwrap().to_string();
    assert!(refusal.contains("may be a proxy"), "{refusal}");
}

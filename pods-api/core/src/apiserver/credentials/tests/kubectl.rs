//! Tests of kubeconfigs that work with kubectl, and of the errors for those that do not.

use std::time::{Duration, SystemTime};

use http::Request;
use kube_client::client::Body;
use rcgen::{KeyPair, PublicKeyData as _, SigningKey as _};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

async fn start() -> (ApiServer, TempDir) {
    (ApiServer::start(Ipv4Addr::LOCALHOST.into()).await.unwrap(), TempDir::new().unwrap())
}

fn find(root: &TempDir, kubeconfig: &str) -> Credentials {
    write(root, "config", kubeconfig);
    Credentials::find(&Discovery { kubeconfig: Some(root.path().join("config")), ..discovery(root) }).unwrap()
}

/// Returns why no client can be created, why a request fails, or which credentials the server rejects.
async fn problem(credentials: &mut Credentials) -> String {
    let client = match credentials.client() {
        Ok(client) => client,
        Err(error) => return error.to_string(),
    };
    match client.send(Request::get("/").body(Body::empty()).unwrap()).await {
        Ok(response) => response.extensions().get::<RejectedCredentials>().expect("a problem").0.clone(),
        Err(error) => error.to_string(),
    }
}

/// Creates a certificate of X.509 version 1 for the node `old`. It has neither a version nor extensions.
fn version_1_certificate(key: &KeyPair) -> String {
    fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
        let length: &[u8] = match content.len() {
            0..128 => &[low],
            128..256 => &[0x81, low],
            _ => &[0x82, high, low],
        };
        [&[tag], length, &content].concat()
    }
    let sequence = |parts: &[&[u8]]| der(0x30, parts);
    let ecdsa_with_sha256 = sequence(&[b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02"]);
    let common_name = sequence(&[b"\x06\x03\x55\x04\x03", &der(0x0c, &[b"system:node:old"])]);
    let name = sequence(&[&der(0x31, &[&common_name])]);
    let validity = sequence(&[&der(0x17, &[b"200101000000Z"]), &der(0x17, &[b"210101000000Z"])]);
    let serial = b"\x02\x01\x01";
    let signed =
        sequence(&[serial, &ecdsa_with_sha256, &name, &validity, &name, &key.subject_public_key_info()]);
    let certificate =
        sequence(&[&signed, &ecdsa_with_sha256, &der(0x03, &[&[0], &key.sign(&signed).unwrap()])]);
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64.encode(certificate))
}

#[tokio::test]
async fn client_certificate_of_version_1_is_presented() {
    let (server, root) = start().await;
    let key = KeyPair::generate().unwrap();
    let certificate = version_1_certificate(&key);
    write(&root, "old.crt", &certificate);
    // `openssl ecparam -genkey` writes the parameters before the key.
    let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    write(&root, "old.key", parameters.to_owned() + &key.serialize_pem());
    let mut credentials =
        find(&root, &kubeconfig(&server, "client-certificate: old.crt, client-key: old.key"));
    assert_eq!(credentials.node_name(), Some(&"old".into()));
    credentials.client().unwrap();

    // The server of these tests has the same TLS library, so it cannot accept the certificate.
    let (_, identity) = credentials.configuration.current().unwrap();
    let config = tls::client_config(&credentials.configuration.trust, identity.as_ref()).unwrap();
    let presented = config.client_auth_cert_resolver.resolve(&[], &[]).unwrap();
    assert_eq!(presented.cert, [CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()]);
    let rejected = problem(&mut credentials).await;
    assert!(rejected.contains("old.crt, which expired on Jan  1 00:00:00 2021"), "{rejected}");

    write(&root, "new.key", KeyPair::generate().unwrap().serialize_pem());
    let mut credentials =
        find(&root, &kubeconfig(&server, "client-certificate: old.crt, client-key: new.key"));
    let mismatch = problem(&mut credentials).await;
    assert!(mismatch.contains("new.key: not the key of the certificate in /"), "{mismatch}");
}

#[tokio::test]
async fn fields_are_read_like_kubectl_does() {
    let (server, root) = start().await;
    write(&root, "token", "from-file");
    let plain = kubeconfig(&server, "token: t");
    let authority = BASE64.encode(server.authority());
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let empty =
        "client-certificate: '', client-key-data: '', tokenFile: '', username: '', password: '', as: ''";
    for (config, token) in [
        (kubeconfig(&server, &format!("token: t, {empty}")), "t"),
        (kubeconfig(&server, "token: '', tokenFile: token"), "from-file"),
        (kubeconfig(&server, "token: old, tokenFile: token"), "from-file"),
        (kubeconfig(&server, "token: t, tokenFile: missing"), "t"),
        (kubeconfig(&server, "token: \"t\\n\", exec: {command: /no/such/plugin}"), "t"),
        (plain.replace("https://", ""), "t"),
        (
            plain.replace(
                "{server:",
                "{proxy-url: '', tls-server-name: '', certificate-authority: '', server:",
            ),
            "t",
        ),
        (plain.replace(&authority, &format!("\"{}\\n{}\\n\"", &authority[..64], &authority[64..])), "t"),
        (plain.replace(&authority, &BASE64.encode(broken.to_owned() + &server.authority())), "t"),
        (plain.replace(&authority, "'', insecure-skip-tls-verify: true"), "t"),
    ] {
        let mut credentials = find(&root, &config);
        let seen = ask(&mut credentials).await;
        assert!(seen.ends_with(&format!("user -, token {token}")), "{config}: {seen}");
        assert_eq!(credentials.token(), Some(token), "{config}");
    }
}

#[test]
fn variable_can_name_missing_files_and_files_without_a_context() {
    let root = TempDir::new().unwrap();
    write(&root, "empty", "apiVersion: v1\nkind: Config\nclusters: null\ncurrent-context: \"\"\n");
    write(&root, "config", any_kubeconfig("node"));
    let paths = ["missing", "empty", "config"].map(|name| root.path().join(name));
    let kubeconfig_variable = Some(std::env::join_paths(paths).unwrap());
    let credentials = Credentials::find(&Discovery { kubeconfig_variable, ..discovery(&root) }).unwrap();
    assert_eq!(credentials.address(), "https://node/");
}

#[tokio::test]
async fn server_can_be_its_own_authority() {
    let server = ApiServer::with_certificate(Ipv4Addr::LOCALHOST.into(), true).await.unwrap();
    let (other, root) = start().await;
    let config = kubeconfig(&server, "token: t");
    assert_eq!(ask(&mut find(&root, &config)).await, "connection 1: user -, token t");

    let other_name = config.replace("{server:", "{tls-server-name: other, server:");
    let other_authority =
        config.replace(&BASE64.encode(server.authority()), &BASE64.encode(other.authority()));
    for config in [other_name, other_authority] {
        let problem = problem(&mut find(&root, &config)).await;
        let advice = "the certificate authority in certificate-authority-data, from --kubeconfig /";
        assert!(problem.contains("invalid peer certificate") && problem.contains(advice), "{problem}");
    }
}

#[tokio::test]
async fn plugin_runs_once_and_again_when_its_token_is_rejected_or_expires() {
    let (server, root) = start().await;
    let print = |token: &str, lifetime: Option<u64>| {
        let expires = lifetime.map(|seconds| SystemTime::now() + Duration::from_secs(seconds));
        let expires = expires.map(|time| k8s_openapi::jiff::Timestamp::try_from(time).unwrap().to_string());
        let status = serde_json::json!({"token": token, "expirationTimestamp": expires});
        write(&root, "credential", serde_json::json!({"status": status}).to_string());
    };
    let script = format!("cd {}; printf x >>runs; cat credential", root.path().display());
    let mut credentials =
        find(&root, &kubeconfig(&server, &format!("exec: {{command: sh, args: [-c, '{script}']}}")));

    print("revoked", None);
    assert!(problem(&mut credentials).await.ends_with("config, with the plugin sh"));
    assert_eq!(fs::read_to_string(root.path().join("runs")).unwrap(), "x");
    print("short", Some(1));
    assert!(ask(&mut credentials).await.ends_with("token short"));
    let client = credentials.client().unwrap();
    print("long", Some(3600));
    let seen = client.request_text(Request::get("/").body(Vec::new()).unwrap()).await.unwrap();
    assert!(seen.ends_with("token long"), "a client that is in use gets the new token: {seen}");
    print("unused", None);
    assert!(ask(&mut credentials).await.ends_with("token long"));
}

#[tokio::test]
async fn errors_name_the_file() {
    let (server, root) = start().await;
    write(&root, "client.crt", server.issue("me").certificate);
    write(&root, "text", "revoked");
    for (user, expected) in [
        ("client-certificate: text, client-key: text", "/text: not a certificate in PEM format"),
        ("client-certificate: client.crt, client-key: text", "/text: not an unencrypted private key"),
        ("exec: {command: ./none, installHint: install it}", "none cannot be started: No such file"),
        ("tokenFile: text", "/config, with the token in /"),
    ] {
        let problem = problem(&mut find(&root, &kubeconfig(&server, user))).await;
        assert!(problem.contains(expected), "{problem}");
    }
    let mut credentials = find(&root, &kubeconfig(&server, "tokenFile: text"));
    fs::remove_file(root.path().join("text")).unwrap();
    let problem = problem(&mut credentials).await;
    assert!(problem.contains("outdated, because the server cannot read /"), "{problem}");
}

#[tokio::test]
async fn request_passes_through_a_proxy_with_a_password() {
    let (server, root) = start().await;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (proxy, target) = (listener.local_addr().unwrap(), server.address);
    tokio::spawn(async move {
        loop {
            let mut client = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while client.read_line(&mut head).await.unwrap() > 2 {}
            if head.starts_with("CONNECT api.invalid:443 ") && head.contains(&BASE64.encode("me:p@ss")) {
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                let mut server = TcpStream::connect(target).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            } else {
                client.write_all(b"HTTP/1.1 407 Login\r\n\r\n").await.unwrap();
            }
        }
    });
    let config = kubeconfig(&server, "token: t")
        .replace(&format!("{target}'"), "api.invalid', tls-server-name: 127.0.0.1");
    write(&root, "config", config);
    let find = |login: &str| {
        let https_proxy = format!("{login}@{proxy}");
        let proxies = ProxyVariables { https_proxy, no_proxy: "a,,b,".into(), ..ProxyVariables::default() };
        Credentials::find(&Discovery {
            kubeconfig: Some(root.path().join("config")),
            proxies,
            ..discovery(&root)
        })
    };
    assert_eq!(ask(&mut find("me:p%40ss").unwrap()).await, "connection 1: user -, token t");
    let problem = problem(&mut find("me:wrong").unwrap()).await;
    assert!(problem.ends_with(&format!("required, through the proxy {proxy} of HTTPS_PROXY")), "{problem}");
}

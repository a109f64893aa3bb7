use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use pods_api_net::tls::provider;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls_pki_types::UnixTime;
use tempfile::TempDir;

use super::*;

/// Writes the files of a CA.
fn directory(certificate: &str, key: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(CERTIFICATE), certificate).unwrap();
    fs::write(directory.path().join(KEY), key).unwrap();
    directory
}

/// Creates a server's certificate, and verifies it as a client does that trusts `root`.
#[track_caller]
fn assert_trusted(authority: &CertificateAuthority, root: &CertificateDer<'static>) {
    let address: IpAddr = "10.0.0.7".parse().unwrap();
    authority.acceptor(address).unwrap();
    let (chain, _) = authority.certify(address).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(root.clone()).unwrap();
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().unwrap();
    verifier.verify_server_cert(&chain[0], &chain[1..], &address.into(), &[], UnixTime::now()).unwrap();
}

#[test]
fn own_authority_survives_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().join("ca");
    let first = CertificateAuthority::read_or_create(&directory).unwrap();
    let second = CertificateAuthority::read_or_create(&directory).unwrap();
    assert_eq!(first.certificate(), second.certificate());
    assert_trusted(&second, &first.chain[0]);
    let mode = fs::metadata(directory.join(KEY)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn damaged_key_is_reported_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    CertificateAuthority::read_or_create(path).unwrap();
    fs::write(path.join(KEY), "x").unwrap();
    let error = CertificateAuthority::read_or_create(path).unwrap_err().to_string();
    assert!(error.contains("tls.key: not a private key"), "{error}");
    assert_eq!(fs::read_to_string(path.join(KEY)).unwrap(), "x");
}

/// By default, cert-manager writes the formats of the first two commands.
#[test]
fn authorities_of_openssl_can_sign_with_keys_of_every_format() {
    for create_key in [
        "genrsa -traditional -out tls.key 2048",
        "ecparam -genkey -name secp384r1 -out tls.key",
        "genpkey -algorithm ed25519 -out tls.key",
    ] {
        let directory = tempfile::tempdir().unwrap();
        let certify = "req -x509 -key tls.key -subj /CN=agents -days 1 -out tls.crt";
        for arguments in [create_key, certify] {
            let mut openssl = Command::new("openssl");
            let output = openssl.current_dir(&directory).args(arguments.split(' ')).output().unwrap();
            assert!(output.status.success(), "openssl {arguments}: {output:?}");
        }
        let authority = CertificateAuthority::read(directory.path()).unwrap();
        assert_trusted(&authority, &authority.chain[0]);
    }
}

#[test]
fn clients_can_trust_the_root_of_an_intermediate_authority() {
    let (root_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut root = authority_parameters();
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root_certificate = root.self_signed(&root_key).unwrap();
    let mut intermediate = authority_parameters();
    intermediate.distinguished_name.push(DnType::CommonName, "intermediate");
    let certificate = intermediate.signed_by(&key, &Issuer::new(root, root_key)).unwrap();
    let directory = directory(&certificate.pem(), &key.serialize_pem());
    assert_trusted(&CertificateAuthority::read(directory.path()).unwrap(), root_certificate.der());
}

#[test]
fn unusable_authority_is_reported_with_the_file_and_the_reason() {
    let key = KeyPair::generate().unwrap();
    let certificate = |change: fn(&mut CertificateParams)| {
        let mut params = authority_parameters();
        change(&mut params);
        params.self_signed(&key).unwrap().pem()
    };
    let (valid, pem) = (certificate(|_| ()), key.serialize_pem());
    let other = KeyPair::generate().unwrap().serialize_pem();
    for (certificate, key, expected) in [
        ("", &pem, "tls.crt: not a certificate"),
        (&*valid, &other, "tls.key: does not belong to the certificate"),
        (&certificate(|params| params.is_ca = IsCa::ExplicitNoCa), &pem, "tls.crt: not the certificate of a"),
        (
            &certificate(|params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature]),
            &pem,
            "tls.crt: not the certificate of a",
        ),
        (
            &certificate(|params| params.not_after = date_time_ymd(2021, 2, 3)),
            &pem,
            "tls.crt: expired on Feb  3 00:00:00 2021 +00:00; renew it",
        ),
    ] {
        let directory = directory(certificate, key);
        let error = CertificateAuthority::read(directory.path()).unwrap_err().to_string();
        let path = directory.path().to_str().unwrap();
        assert!(error.starts_with(path) && error.contains(expected), "{expected}: {error}");
    }
}

/// Whether a client accepts the server's certificate for a name.
fn is_valid_for(authority: &CertificateAuthority, name: &str) -> bool {
    let (chain, _) = authority.certify("10.0.0.7".parse().unwrap()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.chain[0].clone()).unwrap();
    let verifier = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()).build().unwrap();
    verifier
        .verify_server_cert(&chain[0], &chain[1..], &name.try_into().unwrap(), &[], UnixTime::now())
        .is_ok()
}

/// Creates an authority with further arguments of `openssl req`.
fn authority_of_openssl(arguments: &str) -> CertificateAuthority {
    let directory = tempfile::tempdir().unwrap();
    let arguments = format!("req -x509 -newkey ed25519 -noenc -keyout tls.key -out tls.crt {arguments}");
    let output = Command::new("openssl").current_dir(&directory).args(arguments.split(' ')).output().unwrap();
    assert!(output.status.success(), "openssl {arguments}: {output:?}");
    CertificateAuthority::read(directory.path()).unwrap()
}

#[test]
fn certificate_has_only_names_that_the_authority_may_certify() {
    let node = NodeName::from("n1.nodes.example");
    for (constraints, expected) in [
        ("permitted;IP:10.0.0.0/255.0.0.0", [true, true]),
        ("permitted;DNS:nodes.example", [true, false]),
        ("permitted;DNS:odes.example", [false, false]),
        ("excluded;DNS:example", [false, true]),
    ] {
        let authority = authority_of_openssl(&format!("-subj /CN=ca -addext nameConstraints={constraints}"));
        let authority = authority.for_node(&node);
        assert!(is_valid_for(&authority, "10.0.0.7"), "{constraints}");
        let found = [node.as_str(), "kubernetes.default.svc"].map(|name| is_valid_for(&authority, name));
        assert_eq!(found, expected, "{constraints}");
        assert!(!is_valid_for(&authority, "n2.nodes.example"));
    }
}

#[test]
fn authority_that_clients_reject_is_reported() {
    let flaw_of =
        |authority: &CertificateAuthority| flaw(&X509Certificate::from_der(&authority.chain[0]).unwrap().1);
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(flaw_of(&CertificateAuthority::read_or_create(directory.path()).unwrap()), None);
    assert!(flaw_of(&authority_of_openssl("-subj /CN=ca")).unwrap().contains("lacks keyUsage"));
    let repeated = authority_of_openssl("-subj /DC=org/DC=example/CN=ca -addext keyUsage=keyCertSign");
    assert!(!is_valid_for(&repeated, "10.0.0.7"));
    assert!(flaw_of(&repeated).unwrap().contains("repeats an attribute"));
}

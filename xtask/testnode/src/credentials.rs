//! Creates the node's keys, certificates and kubeconfig files, with the same paths as kubeadm.
//!
//! This uses openssl, because it supports RSA, with which most clusters sign service account tokens.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::error::succeed;
use crate::namespaces::{NODE_ADDRESS, SERVICE_ADDRESS, outside};
use crate::{NODE_NAME, NodeError};

/// The kubelet's client certificate and key, in the file that its certificate rotation maintains.
const KUBELET_CLIENT: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";
/// `openssl req` needs a configuration, even if all settings are in its arguments.
const OPENSSL_CONFIG: &str = "[req]\ndistinguished_name = none\n[none]\n";

/// Creates the files in `/etc/kubernetes/pki`, and `/etc/kubernetes/*.conf`.
pub(crate) fn create(state: &Path) -> Result<(), NodeError> {
    let authority = Authority::create(outside(state, Path::new("/etc/kubernetes/pki")))?;
    let names = format!(
        "subjectAltName=DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc,\
         DNS:kubernetes.default.svc.cluster.local,DNS:{NODE_NAME},IP:{SERVICE_ADDRESS},IP:{NODE_ADDRESS},IP:127.0.0.1"
    );
    authority.issue("apiserver", "/CN=kube-apiserver", &["extendedKeyUsage=serverAuth", &names])?;
    authority
        .issue_client("apiserver-kubelet-client", "/O=system:masters/CN=kube-apiserver-kubelet-client")?;
    write_kubeconfigs(&authority, state, NODE_NAME)
}

/// Creates `/etc/kubernetes/*.conf` and the CA certificate on the second node.
pub(crate) fn create_for_worker(control_plane: &Path, state: &Path) -> Result<(), NodeError> {
    let [directory, copy] =
        [control_plane, state].map(|state| outside(state, Path::new("/etc/kubernetes/pki")));
    fs::create_dir(&copy)
        .and_then(|()| fs::copy(directory.join("ca.crt"), copy.join("ca.crt")))
        .map_err(NodeError::at("filling", &copy))?;
    write_kubeconfigs(&Authority { directory }, state, crate::WORKER_NAME)
}

fn write_kubeconfigs(authority: &Authority, state: &Path, node: &str) -> Result<(), NodeError> {
    let users = [
        ("admin", "/O=system:masters/CN=kubernetes-admin".to_owned()),
        ("controller-manager", "/CN=system:kube-controller-manager".to_owned()),
        ("scheduler", "/CN=system:kube-scheduler".to_owned()),
        ("kubelet", format!("/O=system:nodes/CN=system:node:{node}")),
    ];
    for (name, subject) in users {
        let (certificate, key) = authority.issue_client(name, &subject)?;
        let user = if name == "kubelet" {
            let path = outside(state, Path::new(KUBELET_CLIENT));
            let directory = path.parent().expect("the file is in a directory");
            fs::create_dir(directory).map_err(NodeError::at("creating", directory))?;
            write_private(&path, &(certificate + &key))?;
            format!("client-certificate: {KUBELET_CLIENT}, client-key: {KUBELET_CLIENT}")
        } else {
            let certificate = STANDARD.encode(certificate);
            let key = STANDARD.encode(key);
            format!("client-certificate-data: {certificate}, client-key-data: {key}")
        };
        // Like kubeadm, keep these keys only in the kubeconfig files.
        authority.forget(name)?;
        let path = outside(state, Path::new("/etc/kubernetes")).join(format!("{name}.conf"));
        write_private(&path, &authority.kubeconfig(name, &user)?)?;
    }
    Ok(())
}

/// Writes a file that only root can read.
fn write_private(path: &Path, text: &str) -> Result<(), NodeError> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(NodeError::at("writing", path))
}

/// The cluster's certificate authority, and the directory with its files.
struct Authority {
    directory: PathBuf,
}

impl Authority {
    fn create(directory: PathBuf) -> Result<Self, NodeError> {
        fs::create_dir(&directory).map_err(NodeError::at("creating", &directory))?;
        let authority = Self { directory };
        let config = authority.path("openssl.cnf");
        fs::write(&config, OPENSSL_CONFIG).map_err(NodeError::at("writing", &config))?;
        let extensions =
            ["basicConstraints=critical,CA:TRUE", "keyUsage=critical,digitalSignature,keyCertSign"];
        authority.request("ca", "/CN=kubernetes", &extensions, &[])?;
        let key = authority.path("sa.key");
        succeed(Command::new("openssl").args(["genpkey", "-quiet", "-algorithm", "RSA", "-out"]).arg(&key))?;
        let public = authority.path("sa.pub");
        succeed(Command::new("openssl").args(["pkey", "-pubout", "-in"]).arg(&key).arg("-out").arg(public))?;
        Ok(authority)
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.join(file)
    }

    /// Creates a key and a certificate that the authority signs. Returns the certificate and the key.
    fn issue(&self, name: &str, subject: &str, extensions: &[&str]) -> Result<(String, String), NodeError> {
        let extensions = [&["basicConstraints=critical,CA:FALSE"], extensions].concat();
        self.request(name, subject, &extensions, &["ca.crt", "ca.key"])?;
        Ok((self.read(&format!("{name}.crt"))?, self.read(&format!("{name}.key"))?))
    }

    fn issue_client(&self, name: &str, subject: &str) -> Result<(String, String), NodeError> {
        self.issue(name, subject, &["extendedKeyUsage=clientAuth"])
    }

    /// Creates a key and a certificate. `signer` are the certificate and the key of the authority. If empty,
    /// the certificate signs itself.
    fn request(
        &self,
        name: &str,
        subject: &str,
        extensions: &[&str],
        signer: &[&str],
    ) -> Result<(), NodeError> {
        let mut openssl = Command::new("openssl");
        openssl.current_dir(&self.directory);
        openssl.args(["req", "-config", "openssl.cnf", "-x509", "-nodes", "-days", "30", "-subj", subject]);
        openssl.args(["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]);
        openssl.args(["-out", &format!("{name}.crt"), "-keyout", &format!("{name}.key")]);
        for (option, file) in ["-CA", "-CAkey"].iter().zip(signer) {
            openssl.args([option, file]);
        }
        for extension in extensions {
            openssl.args(["-addext", extension]);
        }
        succeed(&mut openssl)?;
        Ok(())
    }

    fn read(&self, file: &str) -> Result<String, NodeError> {
        let path = self.path(file);
        fs::read_to_string(&path).map_err(NodeError::at("reading", &path))
    }

    fn forget(&self, name: &str) -> Result<(), NodeError> {
        for path in ["crt", "key"].map(|kind| self.path(&format!("{name}.{kind}"))) {
            fs::remove_file(&path).map_err(NodeError::at("removing", &path))?;
        }
        Ok(())
    }

    fn kubeconfig(&self, name: &str, user: &str) -> Result<String, NodeError> {
        let authority = STANDARD.encode(self.read("ca.crt")?);
        let cluster = format!("server: 'https://{SERVICE_ADDRESS}', certificate-authority-data: {authority}");
        Ok(format!(
            "apiVersion: v1
kind: Config
current-context: {name}@kubernetes
contexts: [{{name: {name}@kubernetes, context: {{cluster: kubernetes, user: {name}}}}}]
clusters: [{{name: kubernetes, cluster: {{{cluster}}}}}]
users: [{{name: {name}, user: {{{user}}}}}]
"
        ))
    }
}

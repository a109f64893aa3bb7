//! Which node the CA key and the root token in the state directory belong to.
//!
//! The directory can be part of a disk image, and each node from that image needs its own secrets. A renamed
//! node looks the same as such a clone. So the old secrets move to `former-secrets/NAME`, and return if the
//! node gets that name again.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tracing::warn;

use super::SavedPods;
use super::directory::{load_file, replace_file};
use super::restore::{AUTHORITY_DIRECTORY, HOST_TOKEN};

const FILE: &str = "secrets-owner";
const FORMER: &str = "former-secrets";
const SECRETS: [&str; 2] = [AUTHORITY_DIRECTORY, HOST_TOKEN];

/// A node, as far as a server knows it before it has asked the API server.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretsOwner {
    pub node: Option<String>,
    pub host: Option<String>,
}

impl SecretsOwner {
    /// Moves the secrets of another node aside. Records the owner if there are secrets, or if the server
    /// `needs_secrets`.
    pub fn claim(&self, directory: &Path, needs_secrets: bool) -> io::Result<()> {
        let has_secrets = SECRETS.iter().any(|name| directory.join(name).exists());
        if !has_secrets && !needs_secrets {
            return Ok(());
        }
        let last = Self::load(directory);
        if last == *self {
            return Ok(());
        }

        if has_secrets && self.is_other_than(&last) {
            let kept_in = last.former(directory);
            // After a crash in this function, the directory can have the secrets of this node already.
            move_missing(directory, &kept_in)?;
            // Secrets that were moved aside under the name of this node return.
            move_missing(&self.former(directory), directory)?;
            warn!(
                ?kept_in,
                "the CA key and the root token were those of a node with another name, so this node gets its own; \
                 restart its clients over TLS; if this disk is a clone, delete the old ones"
            );
        }

        if let Err(error) = replace_file(directory, FILE, |file| Ok(serde_json::to_writer(file, self)?)) {
            warn!(%error, "cannot save which node the CA key belongs to");
        }
        Ok(())
    }

    /// Reads the owner that the last server has recorded.
    fn load(directory: &Path) -> Self {
        match load_file(directory, FILE, |text| serde_json::from_slice(&text)) {
            Some(owner) => owner,
            // Releases up to 0.2.0 have the name only in the saved pods.
            None => Self { node: SavedPods::node_in(directory), host: None },
        }
    }

    /// Whether the two are known to be different nodes. The host names count only if a node name is missing.
    fn is_other_than(&self, other: &Self) -> bool {
        match (&self.node, &other.node) {
            (Some(node), Some(other_node)) => node != other_node,
            _ => self.host.is_some() && other.host.is_some() && self.host != other.host,
        }
    }

    /// The directory that keeps the secrets of this owner while the node has another name.
    fn former(&self, directory: &Path) -> PathBuf {
        let name = match self.node.as_deref().or(self.host.as_deref()) {
            Some(name) if pods_api_wire::names::is_dns_subdomain(name) => name,
            _ => "unnamed",
        };
        directory.join(FORMER).join(name)
    }
}

/// Moves the secrets that `to` does not have.
fn move_missing(from: &Path, to: &Path) -> io::Result<()> {
    for name in SECRETS {
        if from.join(name).exists() && !to.join(name).exists() {
            fs::create_dir_all(to)?;
            fs::rename(from.join(name), to.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clone_gets_its_own_secrets_and_a_renamed_node_gets_its_old_ones_back() {
        let state = tempfile::tempdir().unwrap();
        let token = state.path().join(HOST_TOKEN);
        // As release 0.2.0 leaves the directory.
        fs::write(&token, "host-1").unwrap();
        crate::state::save(state.path(), &"node-1".into(), [].into_iter()).unwrap();
        for (node, host, expected) in [
            (Some("node-2"), "host-2", "host-2"),
            (Some("node-1"), "host-1", "host-1"),
            (Some("node-1"), "renamed", "host-1"),
            // The first start of a server whose credentials have no name, and the second.
            (None, "host-3", "host-3"),
            (Some("node-3"), "host-3", "host-3"),
            (Some("node-2"), "host-3", "host-2"),
        ] {
            SecretsOwner { node: node.map(str::to_owned), host: Some(host.to_owned()) }
                .claim(state.path(), true)
                .unwrap();
            if !token.exists() {
                fs::write(&token, host).unwrap();
            }
            assert_eq!(fs::read_to_string(&token).unwrap(), expected, "{node:?} on {host}");
        }
        assert!(!state.path().join(FORMER).join("host-3").exists());
    }
}

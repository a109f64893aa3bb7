//! `kubeconfig`: prints a configuration with which kubectl reads this node's pods from pods-api.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use pods_api_core::defaults::{DEFAULT_STATE_DIRECTORY, KUBECONFIG};

use super::error::ClientError;
use super::output::print_note;

/// How long to wait for the server's address.
const TIMEOUT: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  pods-api kubeconfig > node.yaml
  kubectl --kubeconfig node.yaml get pods -A -o wide --watch

The configuration has a secret token, with the rights of the user that runs the server.";

/// The arguments of `kubeconfig`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct PrintKubeconfig {
    /// State directory of the server
    #[arg(long, env = "PODS_API_STATE_DIR", default_value = DEFAULT_STATE_DIRECTORY, value_name = "PATH")]
    state_dir: PathBuf,
}

impl PrintKubeconfig {
    pub(super) fn run(self) -> Result<(), ClientError> {
        let path = self.state_dir.join(KUBECONFIG);
        let text = fs::read_to_string(&path).map_err(|source| ClientError::NoKubeconfig { path, source })?;
        let server = text.lines().find_map(|line| line.trim().strip_prefix("server: https://"));
        if let Some(server) = server.filter(|server| !is_listening(server)) {
            print_note(&format!(
                "nothing listens on {server} now; is the server running, with --kubernetes-listen {server}?"
            ))?;
        }
        Ok(io::stdout().write_all(text.as_bytes())?)
    }
}

fn is_listening(server: &str) -> bool {
    server.parse().is_ok_and(|address| TcpStream::connect_timeout(&address, TIMEOUT).is_ok())
}

//! The flags of `pods-api standby`.
//!
//! It accepts all flags of `serve`, so that both can get the same. Its help shows only those that it uses.

use std::net::SocketAddr;

use clap::{Arg, Args};

use super::{Config, ConfigError, ServeArgs, with_family_of_node};

/// The default address of the standby's admin listener.
pub(crate) const DEFAULT_STANDBY_ADMIN: &str = "127.0.0.1:9478";

const USED: [&str; 16] = [
    "allow",
    "caller_share",
    "kubeconfig",
    "kubernetes_listen",
    "log",
    "log_json",
    "max_connections",
    "max_pinned_bytes",
    "node_ips",
    "node_name",
    "rate_limit_burst",
    "rate_limit_qps",
    "rate_limit_scope",
    "standby_admin",
    "state_dir",
    "tls_ca",
];

/// The flags of `pods-api standby`.
#[derive(Debug, Clone, Args)]
#[command(mut_args = hide_unused)]
#[non_exhaustive]
pub struct StandbyArgs {
    /// Address of the standby's /metrics, /status, /healthz and /readyz
    #[arg(long, env = "PODS_API_STANDBY_ADMIN", default_value = DEFAULT_STANDBY_ADMIN, value_name = "ADDRESS")]
    standby_admin: SocketAddr,
    #[command(flatten)]
    pub(crate) server: ServeArgs,
}

impl StandbyArgs {
    /// Returns the configuration of the server, without its sources, and with the standby's admin listener.
    pub(crate) fn validate(self) -> Result<Config, ConfigError> {
        let admin = Some(with_family_of_node(self.standby_admin, &self.server.node_ips));
        Ok(Config { admin, sources: [].into(), upstream: None, ..self.server.validate()? })
    }
}

fn hide_unused(flag: Arg) -> Arg {
    let is_used = USED.contains(&flag.get_id().as_str());
    flag.hide(!is_used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_each_used_flag() {
        let command = StandbyArgs::augment_args(clap::Command::new("standby"));
        let mut shown: Vec<_> = command
            .get_arguments()
            .filter(|flag| !flag.is_hide_set())
            .map(|flag| flag.get_id().as_str())
            .collect();
        shown.sort_unstable();
        assert_eq!(shown, USED);
    }
}

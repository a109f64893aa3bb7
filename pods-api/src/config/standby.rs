//! The flags of `pods-api standby`.
//!
//! It accepts all flags of `serve`, so that both can get the same. It ignores all but those that it
//! uses, so that a typo which stops the server does not stop the standby, too.

use std::ffi::OsString;
use std::net::SocketAddr;

use clap::{Arg, Args};
use pods_api_core::defaults::DEFAULT_STANDBY_ADMIN;

use super::{Config, ConfigError, ServeArgs, with_family_of_node};

const USED: [&str; 18] = [
    "accounts_dir",
    "allow",
    "caller_share",
    "impersonate_node",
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
#[command(mut_args = ignore_unused)]
pub(crate) struct StandbyArgs {
    /// Address of the standby's /metrics, /status, /healthz and /readyz
    #[arg(long, env = "PODS_API_STANDBY_ADMIN", default_value = DEFAULT_STANDBY_ADMIN, value_name = "ADDRESS")]
    standby_admin: SocketAddr,
    #[command(flatten)]
    pub(crate) server: ServeArgs,
    /// The arguments that [`StandbyArgs::remove_unused`] has not recognized.
    #[arg(skip)]
    pub unknown: Vec<String>,
}

impl StandbyArgs {
    /// Removes what the standby does not use from a command line of `pods-api standby`. Returns the arguments
    /// that `serve` does not know either, without what follows a `=`.
    pub(crate) fn remove_unused(arguments: &mut Vec<OsString>) -> Vec<String> {
        if arguments.get(1).is_none_or(|command| command != "standby") {
            return Vec::new();
        }
        let mut command =
            Self::augment_args(clap::Command::new("standby").version(env!("CARGO_PKG_VERSION")));
        command.build();

        let mut given = arguments.split_off(2).into_iter().peekable();
        let mut unknown = Vec::new();
        while let Some(argument) = given.next() {
            let text = argument.to_string_lossy().into_owned();
            let name = text.split('=').next().unwrap_or_default();
            let flag = command.get_arguments().find(|flag| {
                name.strip_prefix("--") == flag.get_long()
                    || flag.get_short().is_some_and(|short| name == format!("-{short}"))
            });
            // Without a `=`, the next argument is the value, unless it is a flag.
            let value = given.next_if(|next| name == text && !next.as_encoded_bytes().starts_with(b"-"));
            match flag {
                Some(flag) if !flag.is_hide_set() || flag.get_id() == "check" => {
                    arguments.push(argument);
                    if let Some(value) = value {
                        arguments.push(value);
                    }
                }
                Some(_) => {}
                None => unknown.push(name.to_owned()),
            }
        }
        unknown
    }

    /// Returns the configuration of the server, without its sources, and with the standby's admin listener.
    pub(crate) fn validate(self) -> Result<Config, ConfigError> {
        let admin = Some(with_family_of_node(self.standby_admin, &self.server.node_ips));
        Ok(Config { admin, sources: [].into(), upstream: None, ..self.server.validate()? })
    }
}

fn ignore_unused(flag: Arg) -> Arg {
    if USED.contains(&flag.get_id().as_str()) { flag } else { flag.hide(true).env(None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_used_arguments_stay_and_a_typo_takes_no_rule_with_it() {
        let line = "pods-api standby --typo --allow uid=7 --ebpf wrong --sources=x --alow uid=8 --workers --log=warn x -h";
        let mut arguments = line.split(' ').map(OsString::from).collect();
        assert_eq!(StandbyArgs::remove_unused(&mut arguments), ["--typo", "--alow", "x"]);
        assert_eq!(arguments, ["pods-api", "standby", "--allow", "uid=7", "--log=warn", "-h"]);
    }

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

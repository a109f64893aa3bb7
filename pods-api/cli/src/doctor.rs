//! `doctor`: shows whether each part of the server on this machine works, and what to do if one does not.

pub mod checks;
mod cluster;
mod release;

use std::path::{Path, PathBuf};

use clap::Args;
use pods_api_core::defaults::{DEFAULT_SOCKET, DEFAULT_STANDBY_ADMIN, KUBELET_SOCKET};
use pods_api_core::service::{CheckState, ReadinessCheck, ServerStatus};

use self::checks::CheckDefinition;
use super::compare::command::{ComparisonReport, compare};
use super::error::ClientError;
use super::output::ReportFormat;
use super::status::{StatusAddress, ask_listener, parse_address};

/// The arguments of `doctor`.
#[derive(Debug, Args)]
pub struct Doctor {
    #[command(flatten)]
    server: StatusAddress,
    /// How to print the result
    #[arg(short, long, value_enum, default_value_t)]
    output: ReportFormat,
    /// Compare this server's pods with those that the kubelet itself serves, instead
    #[arg(long)]
    compare: bool,
    /// UNIX socket of the kubelet, for --compare
    #[arg(long, default_value = KUBELET_SOCKET, value_name = "PATH")]
    kubelet_socket: PathBuf,
    /// The standby's admin listener [default: 127.0.0.1:9478, if a standby runs]
    #[arg(long, env = "PODS_API_STANDBY_ADMIN", value_name = "ADDRESS", value_parser = parse_address)]
    standby_admin: Option<String>,
    /// Only fail if the cluster has moved pods, and print this advice then. For the hooks of the chart
    #[arg(long, hide = true, value_name = "ADVICE")]
    refuse_moved_pods: Option<String>,
    /// With --refuse-moved-pods, ignore the pods of this Helm release
    #[arg(long, hide = true, env = "PODS_API_REMOVED_RELEASE", value_name = "NAMESPACE/NAME")]
    removed_release: Option<String>,
}

impl Doctor {
    pub(super) fn run(&self) -> Result<(), ClientError> {
        if let Some(advice) = &self.refuse_moved_pods {
            return super::in_runtime(cluster::refuse_moved_pods(advice, self.removed_release.as_deref()));
        }
        if self.compare { self.compare() } else { self.check() }
    }

    fn compare(&self) -> Result<(), ClientError> {
        let comparison = super::in_runtime(compare(&self.server.socket, &self.kubelet_socket))?;
        self.output.print(&comparison, ComparisonReport::describe)?;
        if comparison.unexpected() == 0 { Ok(()) } else { Err(ClientError::Differs) }
    }

    /// `None` if no standby answers, and none is expected.
    fn standby(&self) -> Option<std::io::Result<ServerStatus>> {
        match &self.standby_admin {
            Some(address) => Some(ask_listener(address)),
            None if self.server.socket == Path::new(DEFAULT_SOCKET) => {
                ask_listener(DEFAULT_STANDBY_ADMIN).ok().map(Ok)
            }
            None => None,
        }
    }

    fn check(&self) -> Result<(), ClientError> {
        let (mut status, standby) = match (self.server.detailed_status(), self.standby()) {
            (Err(_), Some(Ok(standby))) => {
                self.output.print(&standby, describe)?;
                return Err(ClientError::OnlyStandby);
            }
            (status, standby) => (status?, standby),
        };
        match standby {
            // The server knows its own state better, and is ready without the standby.
            Some(Ok(standby)) => status.checks.extend(standby.checks.into_iter().take(1).map(|check| match check.state {
                CheckState::Ok => check,
                _ => ReadinessCheck { state: CheckState::Degraded, ..check },
            })),
            Some(Err(error)) => status.checks.push(ReadinessCheck {
                name: "standby".to_owned(),
                state: CheckState::Degraded,
                detail: format!("it does not answer: {error}; check the pod of the DaemonSet pods-api-standby on this node"),
            }),
            None => {}
        }
        if cluster::is_in_pod_with_listener() {
            status.checks.push(super::in_runtime(async { Ok(cluster::check().await) })?);
        }
        self.output.print(&status, describe)?;
        let named = |state| -> Vec<_> {
            status
                .checks
                .iter()
                .filter(|check| check.state == state)
                .map(|check| check.name.clone())
                .collect()
        };
        match (named(CheckState::Failed), named(CheckState::Degraded)) {
            (failed, _) if !failed.is_empty() => Err(ClientError::NotReady(failed.join(", "))),
            (_, degraded) if !degraded.is_empty() => Err(ClientError::Degraded(degraded.join(", "))),
            _ => Ok(()),
        }
    }
}

/// Formats one line for each part of the server, and the repair below each that is not `ok`.
fn describe(status: &ServerStatus) -> String {
    let width = status.checks.iter().map(|check| check.name.len()).max().unwrap_or_default();
    let mut text = String::new();
    for ReadinessCheck { name, state, detail } in &status.checks {
        text += format!("{:<8}  {name:<width$}  {detail}", state.as_str()).trim_end();
        text += "\n";
        if *state != CheckState::Ok
            && let Some(definition) = CheckDefinition::named(name)
        {
            text += &format!("    To do: {}\n", definition.advice());
        }
    }
    if status.checks.iter().all(|check| check.detail.is_empty()) {
        text.push_str(
            "\nAn access rule hides the details from this caller. The admin listener shows them.\n",
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_has_a_line_and_each_problem_its_repair() {
        let check = |name: &str, state| ReadinessCheck { name: name.into(), state, detail: "detail".into() };
        let status = ServerStatus {
            checks: vec![
                check("state", CheckState::Degraded),
                check("ebpf", CheckState::Ok),
                check("Newer", CheckState::Failed),
            ],
            version: "1.0.0".into(),
            commit: String::new(),
            is_kubelet_connected: false,
        };
        let lines = [
            "degraded  state  detail",
            "    To do: Free some space, or repair the disk.",
            "ok        ebpf   detail",
            "failed    Newer  detail",
        ];
        assert_eq!(describe(&status).lines().collect::<Vec<_>>(), lines);
    }
}

//! `doctor`: shows whether each part of the server on this machine works, and what to do if one does not.

use std::path::PathBuf;

use clap::Args;

use super::compare::command::{ComparisonReport, compare};
use super::error::ClientError;
use super::output::ReportFormat;
use super::status::StatusAddress;
use crate::config::KUBELET_SOCKET;
use crate::service::{CheckState, ReadinessCheck, ServerStatus};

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
}

impl Doctor {
    pub(super) fn run(&self) -> Result<(), ClientError> {
        if self.compare { self.compare() } else { self.check() }
    }

    fn compare(&self) -> Result<(), ClientError> {
        let comparison = super::in_runtime(compare(&self.server.socket, &self.kubelet_socket))?;
        self.output.print(&comparison, ComparisonReport::describe)?;
        if comparison.unexpected() == 0 { Ok(()) } else { Err(ClientError::Differs) }
    }

    fn check(&self) -> Result<(), ClientError> {
        let status = self.server.status()?;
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

/// Formats one line for each part of the server.
fn describe(status: &ServerStatus) -> String {
    let width = status.checks.iter().map(|check| check.name.len()).max().unwrap_or_default();
    let mut text = String::new();
    for ReadinessCheck { name, state, detail } in &status.checks {
        text += format!("{:<8}  {name:<width$}  {detail}", state.as_str()).trim_end();
        text += "\n";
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
    fn every_part_has_a_line() {
        let check = |name: &str, state| ReadinessCheck { name: name.into(), state, detail: "detail".into() };
        let status = ServerStatus {
            checks: vec![check("source/cri", CheckState::Degraded), check("ebpf", CheckState::Ok)],
            version: "1.0.0".into(),
            commit: String::new(),
            is_kubelet_connected: false,
        };
        let lines = "degraded  source/cri  detail\nok        ebpf        detail\n";
        assert_eq!(describe(&status), lines);
    }
}

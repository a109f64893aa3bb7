//! Compares a valid configuration with this machine, for `serve --check` and for the warnings at the start.

use std::io::{self, Write as _};
use std::net::{IpAddr, UdpSocket};
use std::process::ExitCode;

use pods_api_cli::EXIT_USAGE;
use pods_api_core::access::{Entries, lacks_peer_pidfd};
use pods_api_sources::kernel::{EbpfMode, is_built_with_ebpf, is_cgroup_missing};

use super::entries::EntryReader;
use super::fail;
use crate::app::privileges::may_set_group;
use crate::config::{self, Config, ConfigError};

/// Describes settings that do not work as they seem to, anywhere or with this kernel.
pub(super) fn remarks(config: &Config) -> Vec<String> {
    let mut remarks = config.remarks();
    let is_without_ebpf = config.ebpf.mode == EbpfMode::Off || !is_built_with_ebpf();
    if config.policy.is_about_pods() && is_without_ebpf && lacks_peer_pidfd() {
        remarks.push(
            "before Linux 6.5 and without eBPF, an --allow rule about pods refuses every caller on a UNIX socket that \
             starts after the server, except for root; use eBPF, or put a rule like gid=NUMBER,profile=redacted before that rule"
                .to_owned(),
        );
    }
    remarks
}

/// Prints the entries, what in the configuration may be a mistake, and then that it is valid. Fails if an entry
/// is invalid, or if the server could not give its socket to the configured group.
pub(super) fn report(config: &Config) -> ExitCode {
    let mut warnings = remarks(config);
    for unknown in config::unknown_variables() {
        warnings.push(format!("{} belongs to no flag; the nearest is {}", unknown.name, unknown.nearest));
    }
    // These are not errors, because the configuration may be for another machine.
    for flag in missing(config) {
        warnings.push(format!("{flag}: does not exist on this machine"));
    }
    let mut output = io::stdout().lock();
    let mut invalid_entries = 0;
    match read_entries(config) {
        Ok(entries) => {
            for entry in entries.iter() {
                if entry.is_invalid() {
                    invalid_entries += 1;
                    warnings.push(entry.to_string());
                } else {
                    let _ = writeln!(output, "{entry}");
                }
            }
        }
        Err(warning) => warnings.push(warning),
    }
    for warning in &warnings {
        let _ = writeln!(output, "warning: {warning}");
    }

    if invalid_entries > 0 {
        return fail(&ConfigError::InvalidEntries(invalid_entries), EXIT_USAGE);
    }
    if let Some(group) = &config.socket_group {
        let group_id = match group.resolve() {
            Ok(group_id) => group_id,
            Err(error) => return fail(&error, EXIT_USAGE),
        };
        // Only root's capabilities count. Another user probably checks the configuration of a server that
        // runs as root.
        if rustix::process::geteuid().is_root() && !may_set_group(group_id) {
            return fail(&ConfigError::GroupCapability, EXIT_USAGE);
        }
    }

    let caveat = if warnings.is_empty() { "" } else { ", but see the warnings" };
    let _ = writeln!(output, "the configuration is valid{caveat}");
    ExitCode::SUCCESS
}

fn read_entries(config: &Config) -> Result<Entries, String> {
    let reader = EntryReader::new(&config.policy);
    let Some((mut reader, directory)) = reader.zip(config.policy.entry_directory()) else {
        return Ok(Entries::default());
    };
    let entries = reader.read_now(&Entries::default());
    entries.map_err(|error| {
        format!("--accounts-dir {}: {error}; the server would not start", directory.display())
    })
}

/// Returns the flags, with their values, that name a file, an address or a cgroup that this machine does not
/// have.
fn missing(config: &Config) -> Vec<String> {
    let tls = config.kubernetes_tls.as_ref();
    let cri_socket = match config.cri.as_deref() {
        Some([socket]) => Some(socket),
        // Without the flag, there are several sockets to try.
        _ => None,
    };
    let paths = [
        ("--kubeconfig", config.kubeconfig.as_ref()),
        ("--manifests", config.manifests.as_ref()),
        ("--tls-ca", tls.and_then(|tls| tls.authority.as_ref())),
        ("--cri-socket", cri_socket),
    ];
    let addresses = [("--admin", config.admin), ("--kubernetes-listen", tls.map(|tls| tls.address))];

    let mut missing = Vec::new();
    for (flag, path) in paths {
        if let Some(path) = path
            && matches!(path.try_exists(), Ok(false))
        {
            missing.push(format!("{flag} {}", path.display()));
        }
    }
    for (flag, address) in addresses {
        if let Some(address) = address
            && is_address_missing(address.ip())
        {
            missing.push(format!("{flag} {address}"));
        }
    }
    if is_cgroup_missing(&config.cgroup_root.to_string()) {
        missing.push(format!("--cgroup-root {}", config.cgroup_root));
    }
    missing
}

/// Tries a free port, because a running server can have the configured one.
fn is_address_missing(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

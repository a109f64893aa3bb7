//! The reasons why the server runs without eBPF. Each message says how to fix the problem.
//!
//! [`check_system`] detects most problems before the programs are loaded. The kernel would report all of them
//! as EPERM, or with a page of verifier output.

use std::io;

use pods_api_process::causes;
use rustix::process::{Resource, Rlimit};
use rustix::thread::{CapabilitySet, capabilities};

use super::btf::BtfError;
use super::hierarchy::Hierarchy;

/// Why the server does not use eBPF.
#[derive(Debug, thiserror::Error)]
pub enum EbpfUnavailable {
    #[error("switched off by --ebpf off")]
    Off,
    #[error("built without eBPF; `cargo xtask setup` installs the tool chain for the next build")]
    NotBuilt,
    #[error(
        "this node has no cgroup2 hierarchy (pure cgroup v1); mount one, or boot with systemd.unified_cgroup_hierarchy=1"
    )]
    CgroupV1,
    #[error("Linux {0} has no ring buffer for eBPF; use Linux 5.8 or later")]
    OldKernel(String),
    #[error(
        "/sys/kernel/btf/vmlinux is absent: mount /sys into the container, or use a kernel with CONFIG_DEBUG_INFO_BTF"
    )]
    NoBtf,
    #[error("/sys/kernel/btf/vmlinux cannot be read: {0}; run as root")]
    UnreadableBtf(io::Error),
    #[error(
        "/sys/kernel/btf/vmlinux has an unknown format: {0}; please report this with the kernel's version"
    )]
    UnknownBtf(#[from] BtfError),
    #[error(
        "the kernel's tracepoint {0} has unknown arguments; please report this with the kernel's version"
    )]
    Tracepoint(&'static str),
    #[error("kernel lockdown is in mode confidentiality; boot with lockdown=integrity or without")]
    Lockdown,
    #[error("{0} missing: add it to securityContext.capabilities, or run as root")]
    Capability(String),
    #[error(
        "RLIMIT_MEMLOCK is {0} bytes and cannot be raised: set LimitMEMLOCK=infinity, or add CAP_SYS_RESOURCE"
    )]
    Memlock(u64),
    #[error("no memory for the maps, not even with a ring buffer of {0} bytes: raise the memory limit")]
    Memory(u32),
    #[error(
        "bpf(2) fails with EPERM although the capabilities are present: allow it in the seccomp profile or security module"
    )]
    Forbidden,
    #[error(
        "the kernel rejects the program {program}: {reason}; please report this with the kernel's version"
    )]
    Program { program: &'static str, reason: String },
    #[error(
        "the program {program} cannot be attached: {reason}; please report this with the kernel's version"
    )]
    Attach { program: &'static str, reason: String },
    #[error("the eBPF programs cannot be loaded: {0}")]
    Other(String),
}

impl EbpfUnavailable {
    /// The reason as a label for metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::NotBuilt => "not_built",
            Self::CgroupV1 => "cgroup_v1",
            Self::OldKernel(_) => "old_kernel",
            Self::NoBtf | Self::UnreadableBtf(_) | Self::UnknownBtf(_) => "btf",
            Self::Tracepoint(_) => "tracepoint",
            Self::Lockdown => "lockdown",
            Self::Capability(_) => "capability",
            Self::Memlock(_) => "memlock",
            Self::Memory(_) => "memory",
            Self::Forbidden => "forbidden",
            Self::Program { .. } | Self::Attach { .. } => "program",
            Self::Other(_) => "other",
        }
    }
}

/// The first version with the ring buffer.
const FIRST_KERNEL: (u32, u32) = (5, 8);
/// The first version that charges maps to the memory cgroup, and no longer to the limit of locked memory.
const FIRST_WITHOUT_MEMLOCK: (u32, u32) = (5, 11);
/// The first version in which a process without CAP_BPF can use maps that it has open, even if
/// `kernel.unprivileged_bpf_disabled` is set.
const FIRST_WITH_OPEN_MAPS: (u32, u32) = (5, 19);

/// Checks whether the programs can be loaded. On old kernels, also raises the limit of locked memory. Returns
/// the cgroup2 hierarchy, which the programs need.
pub(super) fn check_system() -> Result<Hierarchy, EbpfUnavailable> {
    let release = kernel_release();
    let version = version(&release);
    if version < FIRST_KERNEL {
        return Err(EbpfUnavailable::OldKernel(release));
    }

    // A container has no securityfs. There, the kernel's command line can show the mode.
    let modes = std::fs::read_to_string("/sys/kernel/security/lockdown")
        .or_else(|_| std::fs::read_to_string("/proc/cmdline"));
    if modes.is_ok_and(|text| is_confidential(&text)) {
        return Err(EbpfUnavailable::Lockdown);
    }

    if let Ok(own) = capabilities(None)
        && let Some(missing) = missing_capabilities(own.effective)
    {
        return Err(EbpfUnavailable::Capability(missing));
    }

    let hierarchy = Hierarchy::cgroup2().ok_or(EbpfUnavailable::CgroupV1)?;
    if version < FIRST_WITHOUT_MEMLOCK {
        raise_memlock()?;
    }
    Ok(hierarchy)
}

/// Whether a process needs CAP_BPF to use a map that it has open already.
pub fn does_map_access_need_capability() -> bool {
    version(&kernel_release()) < FIRST_WITH_OPEN_MAPS
}

fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Returns the major and minor version of a kernel release such as `6.1.0-13-amd64`.
fn version(release: &str) -> (u32, u32) {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
    let major = numbers.next().unwrap_or(0);
    let minor = numbers.next().unwrap_or(0);
    (major, minor)
}

/// Whether the lockdown mode, which is in brackets, is `confidentiality`.
fn is_confidential(modes: &str) -> bool {
    modes.split_whitespace().any(|word| matches!(word, "[confidentiality]" | "lockdown=confidentiality"))
}

/// Returns the missing capabilities that are required to load programs (capabilities(7)), followed by "is" or
/// "are".
fn missing_capabilities(effective: CapabilitySet) -> Option<String> {
    const NEEDED: [(CapabilitySet, &str); 2] =
        [(CapabilitySet::BPF, "CAP_BPF"), (CapabilitySet::PERFMON, "CAP_PERFMON")];
    if effective.contains(CapabilitySet::SYS_ADMIN) {
        return None;
    }

    let missing: Vec<_> = NEEDED
        .iter()
        .filter(|(capability, _)| !effective.contains(*capability))
        .map(|(_, name)| *name)
        .collect();
    match missing[..] {
        [] => None,
        [one] => Some(format!("{one} is")),
        _ => Some(format!("{} are", missing.join(" and "))),
    }
}

/// Removes the limit of locked memory. In containers, the default is 64 KiB.
fn raise_memlock() -> Result<(), EbpfUnavailable> {
    let limit = rustix::process::getrlimit(Resource::Memlock);
    let Some(current) = limit.current else { return Ok(()) };
    let unlimited = Rlimit { current: None, maximum: None };
    rustix::process::setrlimit(Resource::Memlock, unlimited).map_err(|_| EbpfUnavailable::Memlock(current))
}

/// Whether an error or one of its causes has this error number.
pub(super) fn is_errno(error: &(dyn std::error::Error + 'static), errno: rustix::io::Errno) -> bool {
    let number_of =
        |cause: &(dyn std::error::Error + 'static)| cause.downcast_ref::<io::Error>()?.raw_os_error();
    causes::chain(error).any(|cause| number_of(cause) == Some(errno.raw_os_error()))
}

/// Writes an error and its causes on one line. Omits further lines, which are output of the verifier.
pub(super) fn one_line(error: &(dyn std::error::Error + 'static)) -> String {
    causes::with_causes(error).lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_read_from_any_release() {
        assert_eq!(version("6.1.0-13-amd64"), (6, 1));
        assert_eq!(version("5.10.262"), (5, 10));
        assert_eq!(version("7.3.4+deb14-amd64"), (7, 3));
        assert_eq!(version(""), (0, 0));
    }

    #[test]
    fn active_lockdown_is_the_one_in_brackets() {
        assert!(is_confidential("none integrity [confidentiality]\n"));
        assert!(!is_confidential("none [integrity] confidentiality\n"));
    }

    #[test]
    fn missing_capabilities_are_named() {
        assert_eq!(missing_capabilities(CapabilitySet::SYS_ADMIN), None, "CAP_SYS_ADMIN covers both");
        assert_eq!(missing_capabilities(CapabilitySet::BPF | CapabilitySet::PERFMON), None);
        assert_eq!(missing_capabilities(CapabilitySet::BPF).as_deref(), Some("CAP_PERFMON is"));
        let both = missing_capabilities(CapabilitySet::empty());
        assert_eq!(both.as_deref(), Some("CAP_BPF and CAP_PERFMON are"));
    }

    #[test]
    fn every_message_is_one_line() {
        for error in [
            EbpfUnavailable::Off,
            EbpfUnavailable::NotBuilt,
            EbpfUnavailable::CgroupV1,
            EbpfUnavailable::OldKernel("5.4.0".into()),
            EbpfUnavailable::NoBtf,
            EbpfUnavailable::Lockdown,
            EbpfUnavailable::Capability("CAP_BPF is".into()),
            EbpfUnavailable::Memlock(65536),
            EbpfUnavailable::Memory(4096),
            EbpfUnavailable::Forbidden,
        ] {
            let text = error.to_string();
            assert!(!text.contains('\n') && !text.ends_with('.'), "{text}");
        }
    }
}

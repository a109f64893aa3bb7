//! What a test can need from the machine. Being root proves little, because a container takes away
//! capabilities and system calls. So each need is checked by itself.

use std::process::Command;

use io_uring::IoUring;
use rustix::fs::{Access, access};
use rustix::process::geteuid;
use rustix::thread::{CapabilitySet, capabilities};

use crate::{cannot_run, cgroups};

/// Something without which a test cannot run.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Need {
    /// The user ID 0 itself, for example because the server treats that user differently.
    Root,
    /// All of these capabilities.
    Capabilities(CapabilitySet),
    /// That the server may read the executables of the test and its children. It needs CAP_SYS_PTRACE if they
    /// have any capability.
    Executables,
    /// To act as another user or group, and to give files to them.
    OtherUsers,
    /// To create cgroups at the top of the cgroup v2 hierarchy.
    Cgroups,
    /// To create mount, PID and cgroup namespaces.
    Namespaces,
    /// To create a user namespace, and to be root in it.
    UserNamespace,
    /// A ring like that of the server.
    IoUring,
    /// A program that accepts `--version`.
    Program(&'static str),
    /// nextest, which limits how many nodes run at a time.
    Nextest,
}

impl Need {
    /// Describes the need if this process lacks it.
    fn missing(self) -> Option<String> {
        let succeeds = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        let (is_met, description) = match self {
            Self::Root => (geteuid().is_root(), "root"),
            Self::Capabilities(needed) => {
                let lacking = capabilities(None).map_or(needed, |sets| needed - sets.effective);
                return lacking.iter_names().next().map(|(name, _)| format!("CAP_{name}"));
            }
            Self::Executables => {
                capabilities(None).ok().filter(|sets| !sets.permitted.is_empty())?;
                return Self::Capabilities(CapabilitySet::SYS_PTRACE).missing();
            }
            Self::OtherUsers => {
                let files = CapabilitySet::CHOWN | CapabilitySet::FOWNER | CapabilitySet::DAC_OVERRIDE;
                return Self::Capabilities(files | CapabilitySet::SETUID | CapabilitySet::SETGID).missing();
            }
            Self::Cgroups => {
                (cgroups::mount().is_ok_and(|top| access(top, Access::WRITE_OK).is_ok()), "to create cgroups")
            }
            Self::Namespaces => {
                let arguments = ["--cgroup", "--pid", "--fork", "--mount-proc", "true"];
                (succeeds(Command::new("unshare").args(arguments)), "to create namespaces")
            }
            Self::UserNamespace => {
                (succeeds(Command::new("unshare").args(["--map-root-user", "true"])), "a user namespace")
            }
            Self::IoUring => {
                let ring: std::io::Result<IoUring> = IoUring::builder().setup_single_issuer().build(1);
                (ring.is_ok_and(|ring| ring.submit().is_ok()), "io_uring")
            }
            Self::Program(name) => (succeeds(Command::new(name).arg("--version")), name),
            Self::Nextest => (std::env::var_os("NEXTEST").is_some(), "`cargo xtask test`"),
        };
        (!is_met).then(|| description.to_owned())
    }
}

/// Whether the calling test has all that it needs. If not, reports that it [cannot run](cannot_run).
#[must_use]
#[track_caller]
pub fn can_run(needs: &[Need]) -> bool {
    let Some(missing) = needs.iter().find_map(|need| need.missing()) else { return true };
    cannot_run(&format!("it needs {missing}"));
    false
}

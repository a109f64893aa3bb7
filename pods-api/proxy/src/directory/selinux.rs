//! Labels the files for agents, so that SELinux lets every container read them. The kubelet does not label a
//! `hostPath`.

use std::path::Path;
use std::{fmt, fs, io};

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};
use rustix::io::Errno;

const ATTRIBUTE: &str = "security.selinux";
/// The type and the level of a label. With categories, only one pod could read the file.
const SHARED: &str = "container_file_t:s0";

/// Why the label cannot be set.
#[derive(Debug, Clone, Copy)]
pub(super) struct LabelFailure(Errno);

impl LabelFailure {
    /// Whether agents probably cannot read the files. A policy that refuses the label, as that of
    /// Bottlerocket does, or that lacks its type, as that of Talos does, has its own way to let containers
    /// read the files of the node.
    pub(super) fn is_harmful(&self) -> bool {
        ![Errno::ACCESS, Errno::INVAL, Errno::OPNOTSUPP].contains(&self.0)
    }
}

impl fmt::Display for LabelFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = if self.is_harmful() {
            "so agents may not be able to read them; allow lgetxattr and lsetxattr in the seccomp profile of pods-api"
        } else {
            "which is usual on Bottlerocket and Talos; if an agent cannot read ca.crt, give pods-api the SELinux type spc_t"
        };
        write!(f, "the files for agents cannot get the SELinux label {SHARED}: {}, {advice}", self.0)
    }
}

/// Labels a directory and its files. Does nothing on a node without SELinux.
pub(super) fn share_with_containers(directory: &Path) -> Result<(), LabelFailure> {
    // Without a policy, the label of a process is `kernel`. Other security modules have no roles.
    let has_selinux = fs::read("/proc/self/attr/current").is_ok_and(|label| shared_label(&label).is_some());
    if has_selinux { label_all(directory) } else { Ok(()) }
}

fn label_all(directory: &Path) -> Result<(), LabelFailure> {
    let failure = |error: io::Error| LabelFailure(Errno::from_io_error(&error).unwrap_or(Errno::IO));
    label(directory).map_err(failure)?;
    for file in fs::read_dir(directory).map_err(failure)? {
        let path = file.map_err(failure)?.path();
        label(&path).map_err(failure)?;
    }
    Ok(())
}

fn label(path: &Path) -> io::Result<()> {
    let mut buffer = [0; 1024];
    let length = lgetxattr(path, ATTRIBUTE, &mut buffer)?;
    let current = buffer[..length].strip_suffix(b"\0").unwrap_or(&buffer[..length]);
    match shared_label(current) {
        Some(wanted) if wanted.as_bytes() != current => {
            Ok(lsetxattr(path, ATTRIBUTE, wanted.as_bytes(), XattrFlags::empty())?)
        }
        _ => Ok(()),
    }
}

/// Replaces the type and the level in `USER:ROLE:TYPE:LEVEL`. `None` if this is no such label.
fn shared_label(label: &[u8]) -> Option<String> {
    let mut parts = str::from_utf8(label).ok()?.split(':');
    let user = parts.next()?;
    let role = parts.next().filter(|role| role.ends_with("_r"))?;
    Some(format!("{user}:{role}:{SHARED}"))
}

#[cfg(test)]
mod tests {
    use pods_api_testnode::cannot_run;

    use super::*;

    #[test]
    fn only_labels_of_selinux_are_recognized() {
        assert!(shared_label(b"system_u:system_r:spc_t:s0\0").is_some());
        for other in ["kernel\0", "unconfined\n", ":lxd-a:unconfined (enforce)\n", ""] {
            assert_eq!(shared_label(other.as_bytes()), None);
        }
    }

    #[test]
    fn refusal_of_the_policy_is_harmless_and_that_of_seccomp_is_not() {
        let errors = [Errno::ACCESS, Errno::INVAL, Errno::PERM, Errno::NOSYS];
        assert_eq!(errors.map(|error| LabelFailure(error).is_harmful()), [false, false, true, true]);
    }

    /// Without a policy, the kernel stores a label like any other attribute.
    #[test]
    fn files_and_links_of_agents_are_shared_and_keys_are_not() {
        const PRIVATE: &str = "system_u:object_r:var_lib_t:s0:c1,c2";
        let state = tempfile::tempdir().unwrap();
        let paths = ["key", "agents", "agents/ca.crt", "agents/token"].map(|name| state.path().join(name));
        let [key, agents, certificate, link] = &paths;
        assert!(label_all(agents).unwrap_err().to_string().contains("SELinux"));
        fs::create_dir(agents).unwrap();
        [key, certificate].iter().for_each(|file| fs::write(file, "").unwrap());
        std::os::unix::fs::symlink(key, link).unwrap();
        if paths
            .iter()
            .any(|path| lsetxattr(path, ATTRIBUTE, PRIVATE.as_bytes(), XattrFlags::empty()).is_err())
        {
            return cannot_run("it needs to set SELinux labels");
        }
        label_all(agents).unwrap();
        for path in &paths {
            let mut label = [0; 100];
            lgetxattr(path, ATTRIBUTE, &mut label).unwrap();
            let expected = if path == key { PRIVATE } else { "system_u:object_r:container_file_t:s0" };
            assert_eq!(str::from_utf8(&label).unwrap().trim_end_matches('\0'), expected, "{path:?}");
        }
    }
}

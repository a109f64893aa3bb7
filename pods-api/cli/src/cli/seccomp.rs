//! `install-seccomp-profile`: writes the server's seccomp profile to the node. An init container runs this
//! command, because the kubelet reads profiles only from the node, and the image has no other program.

use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use pods_api_base::util::causes::with_causes;
use ring::digest::{SHA256, digest};

/// The arguments of `install-seccomp-profile`.
#[derive(Debug, Args)]
pub struct InstallSeccompProfile {
    /// The profile, as JSON
    #[arg(long, env = "SECCOMP_PROFILE", hide_env_values = true)]
    profile: String,
    /// Where the directory `seccomp` of the kubelet is mounted
    #[arg(long, default_value = "/host/seccomp")]
    directory: PathBuf,
    /// Where the directory `pods/UID/containers` of the kubelet is mounted, with the UID of this pod
    #[arg(long, default_value = "/host/containers")]
    containers: PathBuf,
}

#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error(
        "the kubelet of this node has another root directory, so it would not find the seccomp profile; set the \
         chart's kubelet.rootDirectory to the kubelet's --root-dir, or correct the paths in the kustomize overlay"
    )]
    OtherRootDirectory,
    #[error("reading {0}")]
    Read(PathBuf, #[source] io::Error),
    #[error("writing {0}")]
    Write(PathBuf, #[source] io::Error),
}

impl InstallSeccompProfile {
    /// Runs the command, and prints its result.
    #[must_use]
    pub fn run(&self) -> ExitCode {
        let (message, code) = match self.install() {
            Ok(name) => (format!("installed the seccomp profile {name}"), ExitCode::SUCCESS),
            Err(error) => (format!("error: {}", with_causes(&error)), ExitCode::FAILURE),
        };
        let _ = writeln!(io::stderr(), "{message}");
        code
    }

    /// Returns the name of the file. It depends on the content, so that two versions can run during an
    /// upgrade.
    fn install(&self) -> Result<String, InstallError> {
        // The kubelet creates a directory for each container before it starts. With a wrong root directory,
        // it mounts a new and empty one.
        let containers = fs::read_dir(&self.containers);
        if containers.map_err(|error| InstallError::Read(self.containers.clone(), error))?.next().is_none() {
            return Err(InstallError::OtherRootDirectory);
        }
        let sum = digest(&SHA256, self.profile.as_bytes());
        let sum = sum.as_ref().iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let name = format!("pods-api-{sum:016x}.json");
        // Another pod can start at the same time, and its runtime must not read a part of the file.
        let new = self.directory.join(format!(".{name}.{}", fastrand::u32(..)));
        let path = self.directory.join(&name);
        fs::write(&new, &self.profile).and_then(|()| fs::rename(&new, &path)).map_err(|error| {
            let _ = fs::remove_file(&new);
            InstallError::Write(path, error)
        })?;
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_is_named_by_its_content_and_needs_the_directory_of_the_kubelet() {
        let (directory, containers) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let command = InstallSeccompProfile {
            profile: "{}".to_owned(),
            directory: directory.path().to_owned(),
            containers: containers.path().to_owned(),
        };
        assert!(command.install().unwrap_err().to_string().contains("kubelet.rootDirectory"));
        fs::create_dir(containers.path().join("seccomp")).unwrap();
        for _ in 0..2 {
            let name = command.install().unwrap();
            assert_eq!(name, "pods-api-44136fa355b3678a.json");
            assert_eq!(fs::read_to_string(directory.path().join(name)).unwrap(), "{}");
            assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        }
    }
}

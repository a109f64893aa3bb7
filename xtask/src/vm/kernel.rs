//! Downloads Linux kernels of several Debian releases, and keeps them in the user's cache.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::ValueEnum;
use pods_api_testnode::architecture;
use pods_api_testnode::programs::cache_directory;

use crate::cache;
use crate::debian::Release;
use crate::shell::{in_root, read_output, say};

/// A kernel from a Debian release.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kernel {
    /// Debian 11.
    #[value(name = "5.10")]
    V5_10,
    /// Debian 12.
    #[value(name = "6.1")]
    V6_1,
    /// Debian 13.
    #[value(name = "6.12")]
    V6_12,
    /// The newest kernel that is available for Debian 13.
    Newest,
}

impl Kernel {
    pub(crate) const ALL: [Self; 4] = [Self::V5_10, Self::V6_1, Self::V6_12, Self::Newest];

    /// The name of the Debian release.
    pub(super) fn suite(self) -> &'static str {
        match self {
            Self::V5_10 => "bullseye-security",
            Self::V6_1 => "bookworm",
            Self::V6_12 => "trixie",
            Self::Newest => "trixie-backports",
        }
    }

    /// Returns Linux 5.10, or 6.1 if that cannot be downloaded. The support of its Debian release has ended,
    /// so a mirror can remove it at any time.
    pub(super) fn oldest_available(architecture: &str) -> Self {
        match Self::V5_10.unpack(architecture) {
            Ok(_) => Self::V5_10,
            Err(error) => {
                say(format_args!("SKIPPED Linux 5.10, which cannot be downloaded; using 6.1: {error:#}"));
                Self::V6_1
            }
        }
    }

    /// Finds the kernel's image for an architecture.
    pub(super) fn image(self, architecture: &str) -> Result<PathBuf> {
        // It is in /boot, or in newer packages in the directory of the modules.
        self.find(architecture, "vmlinuz*")
    }

    /// Finds a kernel module, such as `overlay`. Those of newer kernels are compressed with xz.
    pub(super) fn module(self, name: &str) -> Result<PathBuf> {
        self.find(architecture(), &format!("{name}.ko*"))
    }

    /// Finds the directory with all modules, whose name is the kernel's release.
    pub(super) fn modules(self) -> Result<PathBuf> {
        let mut list = self.find(architecture(), "modules.builtin")?;
        list.pop();
        Ok(list)
    }

    /// Finds a file of the kernel's packages by a pattern for its name.
    fn find(self, architecture: &str, name: &str) -> Result<PathBuf> {
        let unpacked = self.unpack(architecture)?;
        let found = read_output(
            in_root("find").arg(&unpacked).args(["-type", "f", "-name", name, "-print", "-quit"]),
        )?;
        ensure!(!found.is_empty(), "there is no {name} in {}", unpacked.display());
        Ok(found.trim_end().into())
    }

    /// Returns the directory with the unpacked packages of the kernel. Downloads them if they are missing or
    /// outdated.
    fn unpack(self, architecture: &str) -> Result<PathBuf> {
        let link = cache_directory().join("vm").join(format!("{}-{architecture}", self.suite()));
        let metapackage = format!("linux-image-cloud-{architecture}");
        cache::keep_newest(&link, [self.suite(), architecture, &metapackage], |release, _, files| {
            release.unpack(&packages(release, &metapackage)?, files)
        })
    }
}

/// Returns the packages that contain the release's current kernel, on which its metapackage depends. In newer
/// releases, the image is in a package of its own.
fn packages(release: &Release<'_>, metapackage: &str) -> Result<Vec<String>> {
    let is_kernel = |name: &String| {
        let version = name.strip_prefix("linux-image-").or_else(|| name.strip_prefix("linux-binary-"));
        version.is_some_and(|version| version.starts_with(|c: char| c.is_ascii_digit()))
    };
    Ok(release.dependencies(metapackage)?.into_iter().filter(is_kernel).collect())
}

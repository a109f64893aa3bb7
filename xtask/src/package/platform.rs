//! The architecture of a release. On other machines than arm64, a cross compiler builds the program for
//! arm64, and QEMU runs it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use pods_api_testnode::{architecture, library_paths, shared_libraries};
use tempfile::TempDir;

use crate::debian::Release;
use crate::setup::{self, Purpose};
use crate::shell::{cargo, in_root, read_output, run, target};

/// The profile for the files of a release, and for the bench.
pub(crate) const DIST: &str = "dist";
/// Rust's name for Linux on arm64.
pub(crate) const ARM64_TARGET: &str = "aarch64-unknown-linux-gnu";
/// The Debian release whose C library the image for arm64 contains. The cross compiler is from the same one.
const SUITE: &str = "bookworm";
/// Debian's packages with the shared libraries of the program.
pub(super) const LIBRARY_PACKAGES: [&str; 2] = ["libc6", "libgcc-s1"];
/// The variable that `pods-api/sources/build.rs` reads.
const BUILD_EBPF: &str = "PODS_API_BUILD_EBPF";

/// The architecture that the files of a release are for.
pub(crate) enum Platform {
    /// That of this machine.
    Native,
    /// arm64, on another machine. The directory contains the libraries and the busybox that Debian has for
    /// it, and the record of each library's package.
    Arm64(TempDir),
}

impl Platform {
    /// Finds the platform with Debian's name for its architecture, and installs what it needs.
    pub(crate) fn prepare(name: &str) -> Result<Self> {
        setup::ensure(Purpose::Package)?;
        match name {
            _ if name == architecture() => Ok(Self::Native),
            "arm64" => {
                setup::ensure(Purpose::Arm64)?;
                let root = TempDir::new().context("creating a directory for the libraries")?;
                let lists = TempDir::new().context("creating a directory for the package lists")?;
                let release = Release::fetch(SUITE, "arm64", lists.path())?;
                release.unpack(&[&LIBRARY_PACKAGES[..], &["busybox-static"]].concat(), root.path())?;
                for package in LIBRARY_PACKAGES {
                    std::fs::write(root.path().join(package), release.record(package)?)?;
                }
                Ok(Self::Arm64(root))
            }
            _ => {
                bail!("this machine can build for {} and arm64, but not for {name}", architecture())
            }
        }
    }

    /// Debian's name for the architecture, which images use, too.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Native => architecture(),
            Self::Arm64(_) => "arm64",
        }
    }

    /// Builds the server with the profile `release`, or the server and pods-bench with [`DIST`]. Returns the
    /// path of the server.
    pub(crate) fn build(&self, profile: &str) -> Result<PathBuf> {
        let (mut cargo, directory) = self.build_command(profile);
        run(&mut cargo)?;
        Ok(directory.join(profile).join("pods-api"))
    }

    /// Builds pods-experiments with the profile `release`, and returns its path.
    pub(crate) fn build_experiments(&self) -> Result<PathBuf> {
        // It turns on the feature `testing`, which the server would get in the same command. Beside the
        // server's package, the other dependencies keep their features, and are not compiled again.
        let (mut cargo, directory) = self.build_command("release");
        run(cargo.args(["--package=pods-experiments", "--bin=pods-experiments"]))?;
        Ok(directory.join("release/pods-experiments"))
    }

    /// Returns the path of the eBPF object in the program of a release.
    pub(super) fn ebpf_object(&self) -> Result<PathBuf> {
        let messages = read_output(self.build_command(DIST).0.arg("--message-format=json"))?;
        let messages =
            messages.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let mut objects = messages
            .filter_map(|message| Some(Path::new(message["out_dir"].as_str()?).join("pods-api-ebpf.o")));
        objects.find(|path| path.is_file()).context("the build has no eBPF object")
    }

    /// Also returns the directory of the profiles.
    fn build_command(&self, profile: &str) -> (Command, PathBuf) {
        let mut cargo = cargo();
        // A package must contain the eBPF programs. Other builds leave the variable alone, because each
        // change of it compiles the server again.
        if std::env::var_os(BUILD_EBPF).is_none() {
            cargo.env(BUILD_EBPF, "require");
        }
        cargo.args(["build", "--locked", "--profile", profile, "--package=pods-api"]);
        if profile == DIST {
            cargo.arg("--package=pods-bench");
        }
        let directory = self.select_target(&mut cargo);
        (cargo, directory)
    }

    /// Makes a command of cargo build for this platform. Returns the directory of its profiles.
    pub(crate) fn select_target(&self, cargo: &mut Command) -> PathBuf {
        match self {
            Self::Native => target(),
            Self::Arm64(_) => {
                cargo.args(["--target", ARM64_TARGET]);
                cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
                target().join(ARM64_TARGET)
            }
        }
    }

    /// The path of a busybox that needs no libraries.
    pub(crate) fn busybox(&self) -> PathBuf {
        match self {
            Self::Native => "/bin/busybox".into(),
            Self::Arm64(root) => root.path().join("bin/busybox"),
        }
    }

    /// A command that runs a program of this platform.
    pub(super) fn command(&self, program: &Path) -> Command {
        match self {
            Self::Native => in_root(program),
            Self::Arm64(root) => {
                let mut qemu = in_root("qemu-aarch64-static");
                qemu.arg("-L").arg(root.path()).arg(program);
                qemu
            }
        }
    }

    /// The shared libraries of a program and its loader: each path on the platform, and that of the file
    /// here.
    pub(crate) fn libraries(&self, program: &Path) -> Result<Vec<(PathBuf, PathBuf)>> {
        let (libraries, root) = match self {
            Self::Native => (shared_libraries(program)?, Path::new("/")),
            Self::Arm64(root) => {
                // With this variable, which `ldd` uses too, the loader prints the libraries and does not
                // start the program.
                let list = read_output(self.command(program).env("LD_TRACE_LOADED_OBJECTS", "1"))?;
                (library_paths(&list), root.path())
            }
        };
        let source = |path: &PathBuf| root.join(path.strip_prefix("/").unwrap_or(path));
        Ok(libraries.into_iter().map(|path| (path.clone(), source(&path))).collect())
    }

    /// Returns dpkg's record of one of the [`LIBRARY_PACKAGES`].
    pub(super) fn package_record(&self, package: &str) -> Result<String> {
        match self {
            Self::Native => {
                read_output(in_root("dpkg-query").args(["--status", &format!("{package}:{}", self.name())]))
            }
            Self::Arm64(root) => Ok(std::fs::read_to_string(root.path().join(package))?),
        }
    }

    /// The program that strips programs of this platform.
    pub(super) fn objcopy(&self) -> Command {
        in_root(match self {
            Self::Native => "objcopy",
            Self::Arm64(_) => "aarch64-linux-gnu-objcopy",
        })
    }
}

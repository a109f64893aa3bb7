//! Finds the client programs of the tests, which `cargo xtask setup` builds. No test compiles them.
//!
//! All checkouts share the programs in the user's cache. The name of a build's directory has a digest of its
//! sources. So after a change of the sources, the directory is missing, and `setup` builds the programs
//! again.

use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::cannot_run;
use crate::programs::clients_directory;
use crate::slow_tools::assert_slow_tier;

/// The Go library, relative to the root of the checkout.
const GO_LIBRARY: &str = "clients/go";

/// The files that a compiler reads have these extensions.
const SOURCE_EXTENSIONS: [&str; 8] = ["go", "mod", "sum", "rs", "toml", "lock", "java", "xml"];

/// Programs that are built together, into one directory.
#[derive(Clone, Copy, Debug)]
pub enum Clients {
    /// `go`, a client with grpc-go, and `backend`, a server for probes.
    GrpcGo,
    /// `kubernetes`, which runs informers, `manager` and `leader`, with the newest client-go.
    ClientGo,
    /// `kubernetes` with client-go 0.34.
    OlderClientGo,
    /// `testagent`, the examples `pods-client` and `address`, and `NAME.test` for each package. All have the
    /// race detector.
    GoLibrary,
    /// `tracer`, the example.
    Tracer,
    /// `shipper`, the example, with `NAME.test` for its packages.
    Shipper,
    /// `enrichers`, which runs the shipper's code or OpenTelemetry's processor.
    Enrichers,
    /// The real agents that run with and without pods-api, and `kube-proxy`.
    Twins,
    /// `prober`, which runs the kubelet's prober against servers of its own.
    KubeletProber,
    /// `kube-rs-informer` and `vector`.
    KubeRs,
    /// The classes `Agent` and `Informer`, and their dependencies in `packages`.
    Java,
}

impl Clients {
    /// The directory with the sources.
    pub fn sources(self) -> PathBuf {
        checkout().join(match self {
            Self::GrpcGo => "pods-api/tests/clients/go",
            Self::ClientGo | Self::OlderClientGo => "pods-api/tests/clients/kubernetes",
            // This module has the versions of the other Go programs. The library's own has the oldest ones.
            Self::GoLibrary => "examples/clients/go",
            Self::Tracer => "examples/tracer",
            Self::Shipper => "examples/shipper",
            Self::Enrichers => "bench/enrichers",
            Self::Twins => "pods-api/tests/clients/twins",
            Self::KubeletProber => "xtask/testnode/kubernetes",
            Self::KubeRs => "pods-api/tests/clients/kube-rs",
            Self::Java => "pods-api/tests/clients/java",
        })
    }

    /// The directory with the programs of the current sources. It is missing until they are built.
    pub fn directory(self) -> PathBuf {
        if matches!(self, Self::Tracer | Self::Enrichers | Self::Twins) {
            assert_slow_tier(&format!("the programs in {}", self.sources().display()));
        }
        let mut sources = vec![self.sources()];
        if matches!(self, Self::GoLibrary | Self::Tracer | Self::Shipper | Self::Enrichers) {
            sources.push(checkout().join(GO_LIBRARY));
        }
        if matches!(self, Self::Enrichers) {
            sources.push(Self::Shipper.sources());
        }
        clients_directory().join("programs").join(format!("{self:?}-{}", digest(&sources)))
    }

    /// Returns the [directory](Self::directory). If it is missing, reports that the test [`cannot_run`].
    #[track_caller]
    pub fn find(self) -> Option<PathBuf> {
        let directory = self.directory();
        if !directory.is_dir() {
            cannot_run(&format!("the programs in {} are not built", self.sources().display()));
            return None;
        }
        Some(directory)
    }
}

fn checkout() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(2).expect("the package is in xtask/testnode")
}

/// A short digest of the source files below these directories. It is the same in every checkout.
fn digest(directories: &[PathBuf]) -> String {
    let mut digest = Sha256::new();
    for directory in directories {
        add_sources(directory, &mut digest);
    }
    digest.finalize().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Skips what cannot be read, because the build reports that.
fn add_sources(directory: &Path, digest: &mut Sha256) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let mut entries: Vec<_> = entries.flatten().collect();
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        let is_source = SOURCE_EXTENSIONS.iter().any(|it| path.extension() == Some(it.as_ref()));
        if is_source {
            digest.update(entry.file_name().as_encoded_bytes());
            digest.update(fs::read(&path).unwrap_or_default());
        } else if path.is_dir() && entry.file_name() != "target" {
            add_sources(&path, digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_changes_with_the_sources_alone() {
        let digest_of = |files: &[(&str, &str)]| {
            let checkout = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let path = checkout.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            digest(&[checkout.path().to_owned()])
        };
        let main = ("agent/main.go", "package main");
        let first = digest_of(&[main]);
        assert_eq!(first, digest_of(&[main, ("pods.yaml", "{}"), ("target/generated.rs", "")]));
        assert_ne!(first, digest_of(&[("agent/main.go", "package other")]));
        assert_ne!(first, digest_of(&[main, ("go.sum", "")]));
    }
}

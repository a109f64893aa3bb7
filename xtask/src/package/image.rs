//! Creates the container image of a release.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use pods_api_testnode::Image;
use tempfile::NamedTempFile;

use super::{Platform, VERSION, file_name, licences};

/// The path of the program in the image.
const PROGRAM: &str = "/usr/local/bin/pods-api";

/// Writes an archive with the program and the libraries that it needs. The manifests in `deploy/kubernetes` use the
/// name of this image.
pub(super) fn create(platform: &Platform, program: &NamedTempFile, output: &Path) -> Result<PathBuf> {
    let archive = output.join(file_name(platform, "tar"));
    let mut image = Image::new(&format!("localhost/pods-api:{VERSION}"), &[PROGRAM])
        .for_architecture(platform.name())
        // Probes need the admin listener, also with another socket. If the DaemonSet set this variable, `kubectl apply`
        // would undo `kubectl set env`.
        .with_variable("PODS_API_ADMIN", "127.0.0.1:9477");
    let program = program.path();
    for (path, source) in platform.libraries(program)?.into_iter().chain([(PROGRAM.into(), program.into())]) {
        let contents = fs::read(&source).with_context(|| format!("reading {}", source.display()))?;
        image.file(&path, &contents)?;
    }
    image.file(licences::PATH.as_ref(), licences::collect()?.as_bytes())?;
    image.write(&archive)?;
    Ok(archive)
}

//! Creates the container image of a release.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use pods_api_testnode::Image;

use super::{Program, VERSION, file_name, licences, records};
use crate::shell::{in_root, read_output};

/// The path of the program in the image.
const PROGRAM: &str = "/usr/local/bin/pods-api";

/// Writes one archive with an image for each program.
pub(super) fn create(programs: &[Program], output: &Path) -> Result<PathBuf> {
    let architectures: Vec<_> = programs.iter().map(|program| program.platform.name()).collect();
    let archive = output.join(file_name(&architectures.join("-"), "tar"));
    let licences = licences::collect("pods-api")?;
    let images = programs.iter().map(|program| image(program, &licences)).collect::<Result<_>>()?;
    Image::write_all(images, &archive)?;
    Ok(archive)
}

/// Creates an image with the program and the libraries that it needs. The manifests and the chart in
/// `deploy/` use its name.
fn image(Program { platform, file }: &Program, licences: &str) -> Result<Image> {
    let mut image = Image::new(&format!("localhost/pods-api:{VERSION}"), &[PROGRAM])
        .for_architecture(platform.name())
        // Probes need the admin listener, also with another socket. If the DaemonSet set this variable,
        // `kubectl apply` would undo `kubectl set env`.
        .with_variable("PODS_API_ADMIN", "127.0.0.1:9477")
        .with_label("org.opencontainers.image.version", VERSION)
        .with_label("org.opencontainers.image.licenses", "Apache-2.0");
    // A copy of the sources may lack git.
    let describe = ["describe", "--always", "--dirty", "--abbrev=40", "--exclude=*"];
    if let Ok(revision) = read_output(in_root("git").args(describe)) {
        image = image.with_label("org.opencontainers.image.revision", revision.trim());
    }
    records::add_libraries(platform, &mut image)?;
    let program = file.path();
    for (path, source) in platform.libraries(program)?.into_iter().chain([(PROGRAM.into(), program.into())]) {
        let contents = fs::read(&source).with_context(|| format!("reading {}", source.display()))?;
        image.file(&path, &contents)?;
    }
    image.file(licences::PATH.as_ref(), licences.as_bytes())?;
    Ok(image)
}

//! The package data by which a scanner finds what a program and its image contain.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use flate2::Compression;
use flate2::write::ZlibEncoder;
use pods_api_testnode::Image;
use serde_json::json;

use super::platform::LIBRARY_PACKAGES;
use super::{Platform, VERSION, licences};
use crate::shell::{run, say};

/// Writes the list of the linked crates into a program, in the format of cargo-auditable. That tool would
/// build the program again.
pub(super) fn add_crates(platform: &Platform, program: &Path) -> Result<()> {
    let mut crates = BTreeSet::new();
    for (manifest, package) in licences::workspaces("pods-api") {
        crates.extend(licences::linked_crates(manifest, package)?);
    }
    crates.retain(|(name, _)| !name.starts_with("pods-api"));
    let dependencies: Vec<_> = (1..=crates.len()).collect();
    let root = json!({"name": "pods-api", "version": VERSION, "source": "local", "root": true, "dependencies": dependencies});
    let others =
        crates.iter().map(|(name, version)| json!({"name": name, "version": version, "source": "registry"}));
    let list = json!({"packages": std::iter::once(root).chain(others).collect::<Vec<_>>()});
    let mut section = ZlibEncoder::new(tempfile::NamedTempFile::new()?, Compression::best());
    section.write_all(list.to_string().as_bytes())?;
    let section = section.finish().context("compressing the list of crates")?;
    run(platform
        .objcopy()
        .arg("--add-section")
        .arg(format!(".dep-v0={}", section.path().display()))
        .arg(program))
}

/// Adds dpkg's records of the shared libraries to an image.
pub(super) fn add_libraries(platform: &Platform, image: &mut Image) -> Result<()> {
    let mut records = String::new();
    for package in LIBRARY_PACKAGES {
        match platform.package_record(package) {
            Ok(record) => records.extend([record.trim_end(), "\n\n"]),
            Err(error) => say(format_args!("scanners will not find {package} in the image: {error:#}")),
        }
    }
    image.file("/var/lib/dpkg/status".as_ref(), records.as_bytes())?;
    // A scanner chooses the advisories by the distribution.
    let distribution = std::fs::read("/etc/os-release").context("reading /etc/os-release")?;
    Ok(image.file("/etc/os-release".as_ref(), &distribution)?)
}

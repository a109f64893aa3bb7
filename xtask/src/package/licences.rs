//! Collects the licences of the software in the program. Most of them require that packages contain their
//! text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::shell::{cargo, read_output, root};

/// The path of the licences on a machine with the package. Debian prescribes it.
pub(super) const PATH: &str = "/usr/share/doc/pods-api/copyright";

/// How the names of licence files begin, in lower case.
const FILES: [&str; 6] = ["copying", "copyright", "licence", "license", "notice", "unlicense"];

/// Returns the licences of a program and of the crates that it is built from.
pub(super) fn collect(program: &str) -> Result<String> {
    let mut crates_by_text = BTreeMap::<String, BTreeSet<String>>::new();
    for (manifest, package) in workspaces(program) {
        for (name, text) in dependencies(manifest, package)? {
            crates_by_text.entry(text).or_default().insert(name);
        }
    }
    let own = fs::read_to_string(root().join("LICENSE")).context("reading LICENSE")?;
    let mut all =
        "pods-api is licensed under Apache-2.0. Its text is at the end.\n\nIt contains:\n".to_owned();
    for (text, crates) in crates_by_text {
        let crates = crates.into_iter().collect::<Vec<_>>().join("\n- ");
        all += &format!("\n- {crates}\n\n{text}\n");
    }
    Ok(all + "\n- pods-api\n\n" + &own)
}

/// The manifests and packages that a program is built from. The eBPF programs are a separate workspace.
pub(super) fn workspaces(program: &str) -> Vec<(&str, &str)> {
    let mut workspaces = vec![("Cargo.toml", program)];
    if program == "pods-api" {
        workspaces.push(("pods-api-ebpf/Cargo.toml", "pods-api-ebpf"));
    }
    workspaces
}

/// Returns the name and the version of each crate that `package` links to.
pub(super) fn linked_crates(manifest: &str, package: &str) -> Result<BTreeSet<(String, String)>> {
    let mut tree = cargo();
    tree.args(["tree", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}"]);
    let tree = read_output(tree.args(["--manifest-path", manifest, "--package", package]))?;
    // Each line begins with the name and the version.
    let lines = tree.lines().filter_map(|line| line.split_once(" v"));
    Ok(lines.map(|(name, rest)| (name.into(), rest.split(' ').next().unwrap_or_default().into())).collect())
}

/// Returns the name and the licence texts of each crate that `package` links to.
fn dependencies(manifest: &str, package: &str) -> Result<Vec<(String, String)>> {
    let linked = linked_crates(manifest, package)?;
    let metadata =
        read_output(cargo().args(["metadata", "--format-version=1", "--manifest-path", manifest]))?;
    let metadata: Value = serde_json::from_str(&metadata).context("reading the output of cargo metadata")?;
    let field = |package: &Value, name: &str| package[name].as_str().unwrap_or_default().to_owned();
    let mut found = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let name = field(package, "name");
        let version = field(package, "version");
        // The packages of this repository have no source.
        if package["source"].is_null() || !linked.contains(&(name.clone(), version.clone())) {
            continue;
        }
        let manifest = field(package, "manifest_path");
        let directory = Path::new(&manifest).parent().context("the manifest has no directory")?;
        found.push((format!("{name} {version} ({})", field(package, "license")), texts(directory)?));
    }
    Ok(found)
}

/// Returns the contents of the licence files in a directory.
fn texts(directory: &Path) -> Result<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("reading {}", directory.display()))? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if path.is_file() && FILES.iter().any(|prefix| name.starts_with(prefix)) {
            files.push(path);
        }
    }
    files.sort();
    let texts: Vec<_> = files.iter().map(fs::read).collect::<Result<_, _>>()?;
    let texts = texts.iter().map(|text| String::from_utf8_lossy(text).trim().to_owned());
    Ok(texts.collect::<Vec<_>>().join("\n\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_linked_crate_has_a_licence() {
        let crates = dependencies("Cargo.toml", "pods-api").unwrap();
        assert!(
            crates.iter().any(|(name, text)| name.starts_with("tokio 1") && text.contains("MIT License"))
        );
        let without: Vec<_> = crates.iter().filter(|(name, _)| name.ends_with("()")).collect();
        assert!(
            crates.len() > 100 && without.is_empty(),
            "{} crates, without licence: {without:?}",
            crates.len()
        );
    }
}

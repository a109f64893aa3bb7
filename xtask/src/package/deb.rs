//! Creates the Debian package of a release.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tempfile::{NamedTempFile, TempDir};

use super::{Platform, VERSION, licences};
use crate::files::FileTree;
use crate::shell::{in_root, read_output, root, run};

const PROGRAM: &str = "/usr/bin/pods-api";
/// The settings of the service. dpkg keeps the administrator's changes.
const SETTINGS: &str = "/etc/default/pods-api";
const MANUAL: &str = "/usr/share/man/man1";
const DOCUMENTATION: &str = "/usr/share/doc/pods-api";

/// Creates the package in the directory `output`. Runs the program, which prints its completion scripts and
/// its manual. `compression` is an algorithm that dpkg-deb knows.
pub(crate) fn create(
    platform: &Platform,
    program: &NamedTempFile,
    output: &Path,
    compression: &str,
) -> Result<PathBuf> {
    let files = FileTree::new()?;
    files.copy(program.path(), PROGRAM, 0o755)?;
    let program = files.path(PROGRAM);
    files.add("/DEBIAN/control", control(platform, &program)?.as_bytes(), 0o644)?;
    files.add("/DEBIAN/conffiles", format!("{SETTINGS}\n").as_bytes(), 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        files.copy(format!("deploy/debian/{script}"), format!("/DEBIAN/{script}"), 0o755)?;
    }
    files.copy("deploy/debian/settings", SETTINGS, 0o644)?;
    files.copy("deploy/pods-api.service", "/usr/lib/systemd/system/pods-api.service", 0o644)?;
    for (shell, path) in [
        ("bash", "/usr/share/bash-completion/completions/pods-api"),
        ("fish", "/usr/share/fish/vendor_completions.d/pods-api.fish"),
        ("zsh", "/usr/share/zsh/vendor-completions/_pods-api"),
    ] {
        let script = read_output(platform.command(&program).args(["completion", shell]))?;
        files.add(path, script.as_bytes(), 0o644)?;
    }
    add_manual(&files, platform, &program)?;
    add_documentation(&files)?;

    let package = output.join(format!("pods-api_{VERSION}_{}.deb", platform.name()));
    run(in_root("dpkg-deb")
        .args(["--root-owner-group", "-Z", compression, "--build"])
        .arg(files.path("/"))
        .arg(&package))?;
    Ok(package)
}

/// The description of the package. It depends on the versions of the libraries that the program needs.
fn control(platform: &Platform, program: &Path) -> Result<String> {
    // dpkg-shlibdeps works only in a directory with the description of a source package.
    let source = TempDir::new().context("creating a directory")?;
    fs::create_dir(source.path().join("debian"))?;
    fs::write(
        source.path().join("debian/control"),
        "Source: pods-api\n\nPackage: pods-api\nArchitecture: any\n",
    )?;
    // `-l` adds the libraries of the cross compiler for arm64, whose packages have other names than those on
    // arm64.
    let libraries = read_output(
        in_root("dpkg-shlibdeps")
            .current_dir(source.path())
            .args(["-O", "-l/usr/aarch64-linux-gnu/lib"])
            .arg(program),
    )?;
    let libraries =
        libraries.trim().strip_prefix("shlibs:Depends=").context("dpkg-shlibdeps found no library")?;
    let libraries = libraries.replace("-arm64-cross", "").replace(":arm64", "");
    Ok(format!(
        "Package: pods-api
Version: {VERSION}
Architecture: {}
Maintainer: The pods-api authors
Section: admin
Priority: optional
Depends: {libraries}
Description: Kubelet Pods API for local programs
 Serves the pods of a Kubernetes node to the programs that run on it, such as
 CNI plugins, service meshes, log shippers and monitoring agents.
",
        platform.name()
    ))
}

/// Adds the README, the pages to which it links, and the licences.
fn add_documentation(files: &FileTree) -> Result<()> {
    let mut pages = Vec::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory))? {
            let path = directory.join(entry?.file_name());
            if path.starts_with("docs") && root().join(&path).is_dir() {
                directories.push(path);
            } else {
                pages.push(path);
            }
        }
    }
    for page in pages
        .iter()
        .filter(|page| page.extension().is_some_and(|extension| extension == "md" || extension == "svg"))
    {
        files.copy(page, Path::new(DOCUMENTATION).join(page), 0o644)?;
    }
    files.add(licences::PATH, licences::collect("pods-api")?.as_bytes(), 0o644)
}

fn add_manual(files: &FileTree, platform: &Platform, program: &Path) -> Result<()> {
    let directory = files.path(MANUAL);
    fs::create_dir_all(&directory)?;
    run(platform.command(program).arg("manual").arg(&directory))?;
    for page in fs::read_dir(&directory)? {
        run(in_root("gzip").args(["-9", "--no-name"]).arg(page?.path()))?;
    }
    Ok(())
}

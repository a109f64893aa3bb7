//! `cargo xtask image` and `cargo xtask deb`: create the files of a release.

pub(crate) mod deb;
mod image;
mod licences;
pub(crate) mod materials;
mod platform;
pub(crate) mod publish;
mod records;
mod shipped;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use pods_api_testnode::architecture;
use pods_api_testnode::programs::helm;
use tempfile::NamedTempFile;

pub(crate) use self::platform::{ARM64_TARGET, DIST, Platform};
pub(crate) use self::shipped::ReleaseFiles;
use crate::setup::{self, Purpose};
use crate::shell::{in_root, read_output, run, say, target};

/// All packages of the workspace have the same version.
const VERSION: &str = env!("CARGO_PKG_VERSION");
const SUMS: &str = "SHA256SUMS";

/// The arguments of `cargo xtask image` and `cargo xtask deb`.
#[derive(Args)]
// The arguments of `cargo xtask release` contain these, and would have a group of the same name.
#[group(skip)]
pub(crate) struct PackageArguments {
    /// Create the files for this architecture [default: that of this machine]. With amd64,arm64, one image
    /// has both.
    #[arg(long, value_parser = ["amd64", "arm64"], value_delimiter = ',')]
    arch: Vec<String>,
    /// Package this pods-api binary instead of building one with optimisation. Give one for each
    /// architecture, in the same order.
    #[arg(long, value_name = "PATH")]
    binary: Vec<PathBuf>,
    /// Write the files into this directory [default: target/packages].
    #[arg(long, value_name = "DIRECTORY")]
    output: Option<PathBuf>,
}

/// The program for one architecture, without its debug symbols.
struct Program {
    platform: Platform,
    file: NamedTempFile,
}

impl PackageArguments {
    fn directory(&self) -> PathBuf {
        self.output.clone().unwrap_or_else(|| target().join("packages"))
    }

    /// Returns the files of the release. Creates them if they are missing, or older than the last commit.
    pub(crate) fn files(&self) -> Result<ReleaseFiles> {
        let committed = read_output(in_root("git").args(["log", "-1", "--format=%ct"]))?.trim().parse()?;
        if !self.directory().join(SUMS).metadata().is_ok_and(|sums| sums.mtime() >= committed) {
            create_all(self)?;
        }
        ReleaseFiles::read(&self.directory())
    }

    /// Returns each architecture with its binary, sorted by name. Without a binary, the program must be
    /// built.
    fn targets(&self) -> Result<BTreeMap<&str, Option<&PathBuf>>> {
        let mut names: Vec<&str> = self.arch.iter().map(String::as_str).collect();
        if names.is_empty() {
            names.push(architecture());
        }
        ensure!(
            self.binary.is_empty() || self.binary.len() == names.len(),
            "give one --binary for each architecture ({}), or none",
            names.join(", ")
        );
        let mut targets = BTreeMap::new();
        for (index, name) in names.into_iter().enumerate() {
            ensure!(targets.insert(name, self.binary.get(index)).is_none(), "--arch names {name} twice");
        }
        Ok(targets)
    }
}

/// Runs `cargo xtask image`.
pub(crate) fn execute_image(arguments: &PackageArguments) -> Result<ExitCode> {
    let (programs, output) = prepare(arguments, "release")?;
    report(&image::create(&programs, &output)?)?;
    Ok(ExitCode::SUCCESS)
}

/// Runs `cargo xtask deb`.
pub(crate) fn execute_deb(arguments: &PackageArguments) -> Result<ExitCode> {
    let (programs, output) = prepare(arguments, "release")?;
    for program in programs {
        report(&deb::create(&program.platform, &program.file, &output, "xz")?)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates all files of a release, and `SHA256SUMS` for them.
pub(crate) fn create_all(arguments: &PackageArguments) -> Result<()> {
    setup::ensure(Purpose::Release)?;
    let list = arguments.directory().join(SUMS);
    // After a failure, older files must not pass for the new ones.
    let _ = fs::remove_file(&list);
    let (programs, output) = prepare(arguments, DIST)?;
    let mut files = vec![image::create(&programs, &output)?];
    for Program { platform, file } in &programs {
        files.push(deb::create(platform, file, &output, "xz")?);
        files.push(output.join(file_name(platform.name(), "debug")));
        if arguments.binary.is_empty() {
            let object = output.join(file_name(platform.name(), "bpf.o"));
            fs::copy(platform.ebpf_object()?, &object).context("copying the eBPF object")?;
            files.extend([object, create_bench(platform, &output)?]);
        }
    }
    run(in_root(helm()).args(["package", "deploy/helm/pods-api", "--destination"]).arg(&output))?;
    files.push(output.join(format!("pods-api-{VERSION}.tgz")));
    files.extend(materials::create(&output)?);

    let names = files.iter().filter_map(|file| file.file_name());
    let sums = read_output(in_root("sha256sum").current_dir(&output).args(names))?;
    fs::write(&list, sums).with_context(|| format!("writing {}", list.display()))?;
    for file in &files {
        report(file)?;
    }
    report(&list)
}

/// Creates an archive with pods-bench and its licences.
fn create_bench(platform: &Platform, output: &Path) -> Result<PathBuf> {
    let directory = tempfile::tempdir()?;
    let program = strip(platform, &platform.build(DIST)?.with_file_name("pods-bench"), None)?;
    run(in_root("install").arg(program.path()).arg(directory.path().join("pods-bench")))?;
    fs::write(directory.path().join("pods-bench.licences"), licences::collect("pods-bench")?)?;
    // This shows that it starts outside of the checkout.
    read_output(
        platform.command(&directory.path().join("pods-bench")).arg("--help").current_dir(&directory),
    )?;
    let archive = output.join(format!("pods-bench-{VERSION}-{}.tar.gz", platform.name()));
    let mut tar = in_root("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]).arg(&archive);
    run(tar.args(["pods-bench", "pods-bench.licences"]).current_dir(&directory))?;
    Ok(archive)
}

/// Builds the programs unless the arguments name them. Returns them and the directory for the files, into
/// which it writes their debug symbols.
fn prepare(arguments: &PackageArguments, profile: &str) -> Result<(Vec<Program>, PathBuf)> {
    // A missing tool must not be noticed only after the first build.
    let platforms =
        arguments.targets()?.into_iter().map(|(name, binary)| Ok((Platform::prepare(name)?, binary)));
    let platforms: Vec<_> = platforms.collect::<Result<_>>()?;
    let output = arguments.directory();
    fs::create_dir_all(&output).with_context(|| format!("creating {}", output.display()))?;
    let output = output.canonicalize()?;
    let mut programs = Vec::new();
    for (platform, binary) in platforms {
        let binary = match binary {
            Some(path) => path.canonicalize().with_context(|| format!("finding {}", path.display()))?,
            None => platform.build(profile)?,
        };
        let symbols = output.join(file_name(platform.name(), "debug"));
        run(platform.objcopy().arg("--only-keep-debug").arg(&binary).arg(&symbols))?;
        let file = strip(&platform, &binary, Some(&symbols))?;
        records::add_crates(&platform, file.path())?;
        programs.push(Program { platform, file });
    }
    Ok((programs, output))
}

fn report(file: &Path) -> Result<()> {
    let megabytes = fs::metadata(file)?.len() as f64 / 1e6;
    say(format_args!("created {} ({megabytes:.1} MB)", file.display()));
    Ok(())
}

/// Copies a program without its debug symbols, which are nine tenths of the file. Debuggers find them in
/// `symbols`.
pub(crate) fn strip(platform: &Platform, binary: &Path, symbols: Option<&Path>) -> Result<NamedTempFile> {
    let stripped = NamedTempFile::new().context("creating a temporary file")?;
    let mut objcopy = platform.objcopy();
    objcopy.arg("--strip-all");
    if let Some(symbols) = symbols {
        objcopy.arg("--add-gnu-debuglink").arg(symbols);
    }
    run(objcopy.arg(binary).arg(stripped.path()))?;
    Ok(stripped)
}

fn file_name(architectures: &str, extension: &str) -> String {
    format!("pods-api-{VERSION}-{architectures}.{extension}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(arch: &[&str], binary: &[&str]) -> Result<String, String> {
        let arguments = PackageArguments {
            arch: arch.iter().map(|name| (*name).to_owned()).collect(),
            binary: binary.iter().map(PathBuf::from).collect(),
            output: None,
        };
        arguments.targets().map(|targets| format!("{targets:?}")).map_err(|error| error.to_string())
    }

    #[test]
    fn each_architecture_gets_its_own_binary() {
        assert_eq!(targets(&[], &[]).unwrap(), format!("{{{:?}: None}}", architecture()));
        let both = ["arm64", "amd64"];
        assert_eq!(targets(&both, &["a", "b"]).unwrap(), r#"{"amd64": Some("b"), "arm64": Some("a")}"#);
        let error = targets(&both, &["a"]).unwrap_err();
        assert_eq!(error, "give one --binary for each architecture (arm64, amd64), or none");
        assert_eq!(targets(&["arm64", "arm64"], &[]).unwrap_err(), "--arch names arm64 twice");
    }
}

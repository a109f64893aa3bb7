//! Downloads and unpacks packages of other Debian releases than the installed one. Uses the mirror of this
//! machine, but separate package lists, and installs nothing.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::shell::{in_root, read_output, run};

const MIRROR: &str = "http://deb.debian.org/debian";
const KEYS: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// A Debian release for one architecture. Its package lists and packages are in `directory`.
pub(crate) struct Release<'a> {
    architecture: &'a str,
    directory: &'a Path,
}

impl<'a> Release<'a> {
    /// Downloads the package lists of `suite`, such as `trixie` or `bullseye-security`, into the empty
    /// `directory`.
    pub(crate) fn fetch(suite: &str, architecture: &'a str, directory: &'a Path) -> Result<Self> {
        for needed in ["lists/partial", "cache/archives/partial"] {
            fs::create_dir_all(directory.join(needed)).with_context(|| format!("making {needed}"))?;
        }
        let mut mirror = configured_mirror().unwrap_or_else(|| MIRROR.to_owned());
        if suite.ends_with("-security") {
            mirror.push_str("-security");
        }
        let source = format!("deb [signed-by={KEYS}] {mirror} {suite} main\n");
        fs::write(directory.join("sources.list"), source).context("writing sources.list")?;
        let release = Self { architecture, directory };
        run(release.apt("apt-get").args(["-q", "update"]))?;
        Ok(release)
    }

    /// Returns the names of all packages that `package` needs, directly or not.
    pub(crate) fn dependencies(&self, package: &str) -> Result<Vec<String>> {
        let list = read_output(self.apt("apt-cache").args(["depends", "--recurse", "--important", package]))?;
        // The lines between the names are indented. They describe the dependencies of the package above them.
        Ok(list.lines().filter(|line| !line.starts_with(' ')).map(str::to_owned).collect())
    }

    /// Returns the fields of a package, as dpkg has them.
    pub(crate) fn record(&self, package: &str) -> Result<String> {
        read_output(self.apt("apt-cache").args(["show", "--no-all-versions", package]))
    }

    pub(crate) fn version(&self, package: &str) -> Result<String> {
        let fields = self.record(package)?;
        let version = fields.lines().find_map(|line| line.strip_prefix("Version: "));
        version.map(str::to_owned).with_context(|| format!("Debian has no {package}"))
    }

    /// Downloads packages and unpacks them into one directory.
    pub(crate) fn unpack(&self, packages: &[impl AsRef<OsStr>], into: &Path) -> Result<()> {
        run(self.apt("apt-get").args(["-q", "download"]).args(packages))?;
        for file in fs::read_dir(self.directory).context("reading the download directory")? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == "deb") {
                run(in_root("dpkg").arg("-x").arg(&path).arg(into))?;
            }
        }
        Ok(())
    }

    /// One of apt's programs, configured for the lists of this release.
    fn apt(&self, program: &str) -> Command {
        let mut apt = in_root(program);
        apt.current_dir(self.directory);
        let option = |name: &str, file: &str| format!("{name}={}", self.directory.join(file).display());
        for option in [
            option("Dir::Etc::sourcelist", "sources.list"),
            option("Dir::State::lists", "lists"),
            option("Dir::Cache", "cache"),
            format!("APT::Architecture={}", self.architecture),
            format!("APT::Architectures={}", self.architecture),
            "Dir::Etc::sourceparts=/dev/null".to_owned(),
            "Dir::Etc::preferencesparts=/dev/null".to_owned(),
            "Dir::State::status=/dev/null".to_owned(),
            "Acquire::Languages=none".to_owned(),
            "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled=false".to_owned(),
            // apt's own user cannot write to the directory.
            "APT::Sandbox::User=".to_owned(),
        ] {
            apt.arg("-o").arg(option);
        }
        apt
    }
}

/// Creates a minimal system of Debian 12 in `root`, with apt and these packages. It reaches the network as
/// this machine does, and trusts the same additional CAs.
pub(crate) fn create_system(root: &Path, packages: &[&str]) -> Result<()> {
    const COPY: &str = r#"--setup-hook=for path in /etc/hosts /etc/pip.conf /usr/local/share/ca-certificates; do
        if [ -e $path ]; then cp -rL --parents $path "$1"; fi; done"#;
    let mut install = in_root("mmdebstrap");
    install.args(["--variant=apt", COPY]).args(packages.iter().map(|package| format!("--include={package}")));
    // Without a mirror, mmdebstrap adds the security updates by itself. They have the current rustc-web.
    let mirrors =
        configured_mirror().map(|mirror| [format!("deb {mirror}-security bookworm-security main"), mirror]);
    run(install.arg("bookworm").arg(root).args(mirrors.into_iter().flatten()))
}

/// Returns the mirror from which this machine installs Debian packages.
pub(crate) fn configured_mirror() -> Option<String> {
    let format = "$(COMPONENT) $(REPO_URI)";
    let output = Command::new("apt-get")
        .args(["indextargets", "--format", format, "Created-By: Packages", "Origin: Debian"])
        .output()
        .ok()?;
    let targets = String::from_utf8(output.stdout).ok()?;
    let mut mirrors = targets.lines().filter_map(|line| line.strip_prefix("main "));
    // The mirror of security updates does not contain complete releases.
    let mirror = mirrors.find(|mirror| !mirror.contains("security"));
    mirror.map(|mirror| mirror.trim_end_matches('/').to_owned())
}

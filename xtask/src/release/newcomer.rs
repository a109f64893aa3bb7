//! Runs the two commands of the README as a newcomer does: as an ordinary user, in a fresh clone of the last commit, in a
//! Debian system that has only Rust and the packages that the README names.

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::debian::create_system;
use crate::setup::{self, Purpose};
use crate::shell::{self, in_root, read_output, root, say, target};

/// The commands, as the README prints them.
const COMMANDS: [&str; 2] = ["cargo xtask run --once", "cargo xtask test --quick"];
/// What precedes the packages in the README.
const INSTALL: &str = "`apt install ";

pub(super) fn run() -> Result<()> {
    setup::ensure(Purpose::Newcomer)?;
    let readme = fs::read_to_string(root().join("README.md")).context("reading the README")?;
    let packages = packages(&readme)?;
    let scratch = tempfile::tempdir_in(target()).context("creating a scratch directory")?;
    let system = scratch.path().join("debian");
    create_system(&system, &packages)?;
    shell::run(
        in_root("git").args(["clone", "--quiet", "--no-hardlinks", "."]).arg(system.join("home/pods-api")),
    )?;
    shell::run(in_root("chown").args(["--recursive", "nobody:nogroup"]).arg(system.join("home")))?;
    let toolchain = read_output(in_root("rustc").args(["--print", "sysroot"]))?;
    for command in COMMANDS {
        let mut newcomer = in_root("unshare");
        let proxies = std::env::vars().filter(|(name, _)| name.to_lowercase().ends_with("_proxy"));
        newcomer.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").envs(proxies);
        newcomer.args(["--mount", "sh", "xtask/src/release/newcomer.sh"]).arg(&system).arg(toolchain.trim());
        let start = Instant::now();
        // `time` also prints the CPU time.
        shell::run(newcomer.args(["bash", "-c", &format!("time {command}")]))?;
        say(format_args!("`{command}` has passed after {} s", start.elapsed().as_secs()));
    }
    Ok(())
}

/// Returns the Debian packages that the README names for the commands.
fn packages(readme: &str) -> Result<Vec<&str>> {
    for command in COMMANDS {
        ensure!(readme.contains(command), "the README does not have `{command}`");
    }
    let list = readme.split_once(INSTALL).and_then(|(_, rest)| rest.split_once('`'));
    Ok(list.context("the README names no packages")?.0.split_whitespace().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readme_has_the_commands_and_their_packages() {
        let readme = fs::read_to_string(root().join("README.md")).unwrap();
        assert!(packages(&readme).unwrap().contains(&"gcc"));
    }
}

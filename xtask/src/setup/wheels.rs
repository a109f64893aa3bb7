//! Installs compiled programs from Python wheels. This takes seconds, while compiling them would take
//! minutes.

use anyhow::{Context as _, Result, bail};

use crate::cache;
use crate::shell::{cargo, in_root, run, say};
use crate::tools::Tool;

/// Installs a tool into its directory. If that fails, compiles it.
pub(super) fn install(tool: &Tool) -> Result<()> {
    let Err(error) = install_wheel(tool) else { return Ok(()) };
    let Tool { program, version, .. } = tool;
    if !tool.is_crate {
        bail!("cannot install {program} ({error:#}); install {program} {version} or later yourself");
    }
    say(format_args!("cannot install the compiled {program}: {error:#}"));
    say(format_args!("compiling {program} instead, which takes some minutes"));
    run(cargo().args(["install", "--locked", program, "--version", version]))
}

fn install_wheel(tool: &Tool) -> Result<()> {
    cache::keep(&tool.directory(), |scratch, files| {
        // On Debian, pip works only in virtual environments.
        let environment = scratch.join("pip");
        run(in_root("python3").args(["-m", "venv"]).arg(&environment)).context("creating a Python venv")?;
        run(in_root(environment.join("bin/python"))
            .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"])
            .args(["--no-deps", "--only-binary", ":all:", "--target"])
            .arg(files)
            .arg(format!("{}=={}", tool.package, tool.version)))
    })
}

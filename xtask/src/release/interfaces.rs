//! Checks that programs in Rust and Go that compile with the last release still do.
//!
//! The crate `pods-api` is a program, so it is not checked.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::earlier::{LAST, unpack};
use super::libraries::go_module;
use crate::setup::{self, Purpose};
use crate::shell::{self, cargo, in_root, read_output, root, say, status, target};

const CRATES: [&str; 3] = ["pods_api_client", "pods_api_common", GENERATED_CRATE];
const GENERATED_CRATE: &str = "pods_api_proto";
const APIDIFF: &str = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261009195045-ca0d7ba23607";

/// Only rustdoc gets the variable that its JSON needs. If cargo had it, all dependencies would be checked
/// again.
const RUSTDOC: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow";

/// Compiles cargo-semver-checks. Optimization would take longer than it saves.
pub(crate) fn install_semver_checks() -> Result<()> {
    shell::run(
        cargo()
            .args(["install", "--locked", "--debug", "cargo-semver-checks", "--version", "0.51.0"])
            .args(["--config", r#"profile.dev.package."*".opt-level=0"#])
            .env("CARGO_PROFILE_DEV_DEBUG", "false"),
    )
}

/// Compares each library, also after a failure.
pub(super) fn run() -> Result<()> {
    setup::ensure(Purpose::Interfaces)?;
    let scratch = tempfile::tempdir().context("creating a scratch directory")?;
    let released = unpack(scratch.path())?;
    let mut broken = Vec::new();
    if breaks_go(&released, scratch.path())? {
        broken.push("the Go library");
    }
    let [old, new] = ["old", "new"].map(|name| scratch.path().join(name));
    describe_crates(&released, &old)?;
    describe_crates(root(), &new)?;
    for name in CRATES {
        let [old, new] = [&old, &new].map(|directory| directory.join(format!("{name}.json")));
        // Before 1.0, the version numbers would allow every break.
        let mut check = cargo();
        check.args(["semver-checks", "--release-type=minor", "--baseline-rustdoc"]).arg(old);
        check.arg("--current-rustdoc").arg(new);
        if !status(&mut check)?.success() {
            broken.push(name);
        }
    }
    ensure!(
        broken.is_empty(),
        "programs for the release {LAST} break with {}; undo the changes above",
        broken.join(", ")
    );
    Ok(())
}

/// Writes the JSON of rustdoc for each crate into `output`. cargo-semver-checks could do that, but would
/// ignore `Cargo.lock`, and check the dependencies once for each crate and version.
fn describe_crates(workspace: &Path, output: &Path) -> Result<()> {
    let rustdoc = output.join("rustdoc");
    let written = target().join("doc");
    fs::create_dir(output)
        .and_then(|()| fs::write(&rustdoc, RUSTDOC))
        .and_then(|()| fs::set_permissions(&rustdoc, Permissions::from_mode(0o755)))
        .with_context(|| format!("writing {}", rustdoc.display()))?;
    // Both versions write the same files, so cargo must not take them as current.
    if written.exists() {
        fs::remove_dir_all(&written).with_context(|| format!("removing {}", written.display()))?;
    }
    let mut doc = cargo();
    doc.current_dir(workspace)
        .env("CARGO_TARGET_DIR", target())
        .env("RUSTDOC", rustdoc)
        .env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    doc.args(["doc", "--locked", "--lib", "--no-deps"]);
    shell::run(doc.args(CRATES.map(|name| format!("--package={}", name.replace('_', "-")))))?;
    for name in CRATES {
        let file = format!("{name}.json");
        fs::copy(written.join(&file), output.join(&file)).with_context(|| format!("copying {file}"))?;
    }
    let_types_grow(&output.join(format!("{GENERATED_CRATE}.json")))
}

/// Marks each type in the JSON of rustdoc as `non_exhaustive`. Generated types follow their schema, so a new
/// field or value must not count as a break.
fn let_types_grow(file: &Path) -> Result<()> {
    let text = fs::read(file).with_context(|| format!("reading {}", file.display()))?;
    let mut description: Value = serde_json::from_slice(&text)?;
    let items = description["index"].as_object_mut().context("the JSON of rustdoc has no index")?;
    for item in items.values_mut() {
        let is_type = ["struct", "enum"].iter().any(|kind| item["inner"].get(kind).is_some());
        if is_type {
            let attributes = item["attrs"].as_array_mut().context("a type has no list of attributes")?;
            attributes.push("non_exhaustive".into());
        }
    }
    fs::write(file, description.to_string()).with_context(|| format!("writing {}", file.display()))
}

fn breaks_go(released: &Path, scratch: &Path) -> Result<bool> {
    let apidiff = |workspace: &Path, flag: &str| {
        let mut go = in_root("go");
        go.current_dir(workspace.join("clients/go")).args(["run", APIDIFF, "-m", flag]);
        read_output(go.arg(scratch.join("go.api")).arg(go_module(workspace)?))
    };
    say("comparing the Go library with apidiff");
    apidiff(released, "-w")?;
    // Its exit status is 0 in any case.
    let breaks = apidiff(root(), "-incompatible")?;
    for line in breaks.lines() {
        say(line);
    }
    Ok(!breaks.trim().is_empty())
}

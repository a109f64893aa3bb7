//! Runs the commands of the pages on installation that compile the program with the release profile, as
//! printed. They compile all dependencies again, so only `cargo xtask release` runs them.
//!
//! They write their results to `target/readme`, so that they do not replace programs that other tests run.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use pods_api_testnode::architecture;

use crate::harness::{Need, can_run, root, succeed, target};

/// Returns the real path of a file that a command writes to `target/`.
fn in_target(path: &str) -> PathBuf {
    target().join("readme").join(path)
}

/// Checks that a page on installation has a command, after a prompt or as code in the text.
#[track_caller]
fn assert_printed(command: &str) {
    let pages = ["README.md", "docs/start/install.md", "docs/guides/install-options.md"]
        .map(|page| fs::read_to_string(root().join(page)).unwrap())
        .concat();
    let forms = [format!("$ {command}\n"), format!("# {command}\n"), format!("`{command}`")];
    assert!(forms.iter().any(|form| pages.contains(form)), "no page has `{command}`");
}

/// Returns a command that runs in the root of the repository.
fn shell(command: &str) -> Command {
    let mut shell = Command::new("bash");
    shell.args(["-c", command]).current_dir(root()).stdin(Stdio::null());
    shell.env("CARGO_TARGET_DIR", in_target(""));
    // Share the compiled dependencies with other builds.
    shell.env("CARGO_BUILD_BUILD_DIR", target());
    // These tests are about the commands. Optimizing the program would take longer than all other tests.
    shell.envs([("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0"), ("CARGO_PROFILE_RELEASE_LTO", "off")]);
    shell.env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "4");
    // Debug information and the compression of the package would take minutes, too.
    shell.envs([("CARGO_PROFILE_RELEASE_DEBUG", "false"), ("DPKG_DEB_COMPRESSOR_LEVEL", "0")]);
    // These variables describe the package of this test. With them, cargo would compile some dependencies
    // again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
        {
            shell.env_remove(name);
        }
    }
    shell
}

/// Runs a command of the README that must create a file in `target/`. Returns the path of the file.
#[track_caller]
pub(crate) fn create(command: &str, file: &str) -> PathBuf {
    assert_printed(command);
    // The commands share files, so they run one at a time.
    let lock = File::create(target().join("readme.lock")).unwrap();
    lock.lock().unwrap();
    let path = in_target(file);
    if path.exists() {
        fs::remove_file(&path).unwrap();
    }
    // The compiler must not delay the tests that run beside it.
    succeed(&mut shell(&format!("nice -n 19 {command}")));
    assert!(path.exists(), "`{command}` does not create target/{file}");
    path
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn release_is_created_as_printed() {
    // The commands install the tools that they need.
    if !can_run(&[Need::Root]) {
        return;
    }
    let setup = "cargo xtask setup --for package";
    assert_printed(setup);
    succeed(&mut shell(setup));
    let version = env!("CARGO_PKG_VERSION");
    let package = create("cargo xtask deb", &format!("packages/pods-api_{version}_{}.deb", architecture()));
    // `cargo xtask vm --package` runs this command, in a system of its own.
    assert_printed(&format!("apt install ./target/packages/pods-api_{version}_amd64.deb"));
    let files = tempfile::tempdir().unwrap();
    succeed(Command::new("dpkg-deb").arg("--extract").arg(package).arg(files.path()));
    let built = create("cargo build --release --package pods-api", "release/pods-api");
    for program in [files.path().join("usr/bin/pods-api"), built] {
        assert!(succeed(Command::new(program).arg("--version")).contains(version));
    }
}

#[test]
#[ignore = "cargo xtask release runs it"]
fn program_is_installed_from_git_as_printed() {
    let command = r#"cargo install --locked --git "file://$PWD" pods-api"#;
    assert_printed(command);
    let directory = tempfile::tempdir().unwrap();
    let mut install = shell(&format!("nice -n 19 {command}"));
    install.env("CARGO_INSTALL_ROOT", directory.path());
    install.env("CARGO_TARGET_DIR", directory.path().join("target"));
    // This builds the last commit, which can differ from the work tree. With a wrapper, cargo gives the
    // crates of the workspace other file names, so that no other build takes them for its own.
    install.env("RUSTC_WORKSPACE_WRAPPER", "/usr/bin/env");
    succeed(&mut install);
    let version = succeed(Command::new(directory.path().join("bin/pods-api")).arg("--version"));
    assert!(version.starts_with("pods-api "), "{version}");
}

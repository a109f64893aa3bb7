//! Compiles bpf-linker, which is only available as source. It must have the LLVM of Debian's compiler for
//! BPF, which changes with Debian's updates.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::apt;
use crate::shell::{cargo, has_program, in_root, read_output, run};
use crate::tools;

/// The tested version of bpf-linker, and the newest LLVM that it supports. A later LLVM gets the newest
/// bpf-linker.
const TESTED: (&str, u32) = ("0.13.0", 23);

/// Whether `PODS_API_BUILD_EBPF` names compiled programs, so that the build needs no tools for them.
pub(super) fn has_ebpf_object() -> bool {
    std::env::var_os("PODS_API_BUILD_EBPF").is_some_and(|path| Path::new(&path).is_file())
}

/// Whether a linker is installed that [`compile`] has not built for an earlier LLVM.
pub(super) fn is_current() -> bool {
    let libraries = in_root("sh").args(["-c", "ldd \"$(command -v bpf-linker)\""]).output();
    let linked = libraries
        .ok()
        .and_then(|output| number_after("libLLVM.so.", &String::from_utf8_lossy(&output.stdout)));
    has_program("bpf-linker")
        && linked.zip(llvm_version().ok()).is_none_or(|(linked, needed)| linked >= needed)
}

/// Compiles it against Debian's LLVM. By default, the build would download LLVM.
///
/// The debug profile takes less than half the time. The program is as fast, because nearly all work is done
/// by LLVM.
pub(super) fn compile() -> Result<()> {
    let version = llvm_version()?;
    let name = format!("llvm-{version}");
    let llvm = Path::new("/usr/lib").join(&name);
    if !llvm.join("include").is_dir() {
        apt::install(&[&format!("{name}-dev")])?;
    }
    let path = tools::search_path();
    let path = [llvm.join("bin")].into_iter().chain(std::env::split_paths(&path));
    run(cargo()
        .args(["install", "--locked", "--debug", "bpf-linker", "--no-default-features", "--features", &name])
        .args((version <= TESTED.1).then(|| format!("--version={}", TESTED.0)))
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("PATH", std::env::join_paths(path)?)
        .env("LIBRARY_PATH", llvm.join("lib"))
        .env("LLVM_PREFIX", &llvm))
    .context("without bpf-linker, set PODS_API_BUILD_EBPF to the absolute path of this release's eBPF object")
}

fn llvm_version() -> Result<u32> {
    number_after("LLVM version: ", &read_output(Command::new("/usr/bin/rustc").arg("-vV"))?)
        .context("Debian's rustc does not name its version of LLVM")
}

fn number_after(marker: &str, text: &str) -> Option<u32> {
    text.split_once(marker)?.1.split('.').next()?.parse().ok()
}

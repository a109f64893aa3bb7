//! Builds the eBPF programs in `pods-api-ebpf` and writes the object file to `OUT_DIR`. The server embeds it.
//!
//! The environment variable `PODS_API_BUILD_EBPF` has one of these values:
//!
//! - `auto`, the default: builds the programs if a toolchain is installed. Otherwise warns and writes an
//!   empty file, and the server reports that it was built without eBPF programs.
//! - `require`: like `auto`, but fails if no toolchain is installed.
//! - A path: copies this object file.
//!
//! A toolchain consists of `bpf-linker` and a compiler with `core` for the BPF target: either Debian's
//! packages, which `cargo xtask setup` installs, or rustup's nightly with the component rust-src.

// Cargo reads the instructions of a build script from stdout.
#![allow(clippy::print_stdout)]

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const PROGRAMS: &str = "../../pods-api-ebpf";
const SOURCES: [&str; 5] = [
    "../../pods-api-ebpf/Cargo.lock",
    "../../pods-api-ebpf/Cargo.toml",
    "../../pods-api-ebpf/src",
    "../../pods-api-common/Cargo.toml",
    "../../pods-api-common/src",
];
const CHOICE: &str = "PODS_API_BUILD_EBPF";
/// Debian's compiler. It is called by its path, because the compiler in `PATH` can be another one.
const DEBIAN_RUSTC: &str = "/usr/bin/rustc";
const DEBIAN_CARGO: &str = "/usr/bin/cargo";
const DEBIAN_PACKAGES: &str = "/var/lib/dpkg/status";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed={CHOICE}");
    println!("cargo::rerun-if-changed=build.rs");
    let object = PathBuf::from(cargo_variable("OUT_DIR")?).join("pods-api-ebpf.o");
    match env::var(CHOICE).as_deref().unwrap_or("auto") {
        choice @ ("auto" | "require" | "") => match Toolchain::find() {
            Ok(toolchain) => {
                for source in SOURCES {
                    println!("cargo::rerun-if-changed={source}");
                }
                // If a toolchain is installed, a failed build is an error.
                strip(&toolchain.build()?, &object)?;
                mark_bytes_as_text(&object)?;
            }
            Err(missing) if choice == "require" => {
                return Err(
                    format!("{CHOICE}=require, but {missing}; `cargo xtask setup` installs it").into()
                );
            }
            Err(missing) => {
                println!(
                    "cargo::warning=building without the eBPF programs, because {missing}. The server works, \
                     but learns of exits later, and lacks some features. To get them, run `cargo xtask setup \
                     --for package` on Debian 12, or see \"From source\" in docs/guides/install-options.md"
                );
                // Run again when a program is installed there: it can be bpf-linker. If the directory is
                // missing, cargo would compile the server in every build.
                let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(default_cargo_home);
                let programs = home.map(|home| home.join("bin")).filter(|programs| programs.is_dir());
                if let Some(programs) = &programs {
                    println!("cargo::rerun-if-changed={}", programs.display());
                }
                // The compiler is a Debian package, and so are the headers that bpf-linker is built with.
                if (has_linker() || programs.is_none()) && Path::new(DEBIAN_PACKAGES).exists() {
                    println!("cargo::rerun-if-changed={DEBIAN_PACKAGES}");
                }
                fs::write(&object, [])?;
            }
        },
        path => {
            println!("cargo::rerun-if-changed={path}");
            fs::copy(path, &object).map_err(|error| format!("{CHOICE}={path}: {error}"))?;
        }
    }
    Ok(())
}

fn cargo_variable(name: &str) -> Result<String, String> {
    env::var(name).map_err(|_| format!("cargo sets {name} for build scripts"))
}

fn default_cargo_home() -> Option<PathBuf> {
    env::var_os("HOME").map(|home| Path::new(&home).join(".cargo")).filter(|home| home.is_dir())
}

/// The BPF target with the byte order of the machine that the server runs on.
fn target() -> Result<&'static str, String> {
    let is_big = cargo_variable("CARGO_CFG_TARGET_ENDIAN")? == "big";
    Ok(if is_big { "bpfeb-unknown-none" } else { "bpfel-unknown-none" })
}

/// A compiler that can build for the BPF target.
enum Toolchain {
    /// Debian's `rustc-web` with its `core` for the target.
    Debian,
    /// `rustup run nightly`, which builds `core` from its sources.
    Nightly,
}

impl Toolchain {
    /// Finds an installed toolchain. Otherwise returns what is missing.
    fn find() -> Result<Self, String> {
        if !has_linker() {
            return Err("bpf-linker is not installed".into());
        }
        let core = Path::new("/usr/lib/rustlib").join(target()?);
        if [DEBIAN_RUSTC, DEBIAN_CARGO].iter().all(|path| Path::new(path).is_file()) && core.is_dir() {
            return Ok(Self::Debian);
        }
        let sysroot = Command::new("rustup").args(["run", "nightly", "rustc", "--print", "sysroot"]).output();
        let sysroot = sysroot.ok().filter(|output| output.status.success());
        let has_core_sources = |output: std::process::Output| {
            let path = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            Path::new(&path).join("lib/rustlib/src/rust/library").is_dir()
        };
        if sysroot.is_some_and(has_core_sources) {
            return Ok(Self::Nightly);
        }
        Err("there is neither Debian's compiler for BPF nor a nightly with rust-src".into())
    }

    /// Builds the programs and returns the object.
    fn build(&self) -> Result<PathBuf, Box<dyn Error>> {
        let directory = shared_directory(Path::new(&cargo_variable("OUT_DIR")?));
        let mut build = match self {
            Self::Debian => {
                let mut cargo = Command::new(DEBIAN_CARGO);
                // Both crates use inline assembly for BPF, which is not stable yet.
                cargo
                    .arg("build")
                    .env("RUSTC", DEBIAN_RUSTC)
                    .env("RUSTC_BOOTSTRAP", "aya_ebpf,pods_api_ebpf");
                cargo
            }
            Self::Nightly => {
                let mut cargo = Command::new("rustup");
                cargo.args(["run", "nightly", "cargo", "build", "-Z", "build-std=core"]).env_remove("RUSTC");
                cargo
            }
        };
        // Cargo sets these variables for the compiler of this build.
        for name in [
            "RUSTC_WORKSPACE_WRAPPER",
            "RUSTC_WRAPPER",
            "RUSTUP_TOOLCHAIN",
            "RUSTFLAGS",
            "CARGO_BUILD_TARGET",
        ] {
            build.env_remove(name);
        }
        // The verifier accepts the programs only with the profile in their own manifest.
        for (name, _) in
            env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CARGO_PROFILE_"))
        {
            build.env_remove(name);
        }
        let architecture = cargo_variable("CARGO_CFG_TARGET_ARCH")?;
        // The linker makes BTF from the debug information.
        let flags = [
            format!("--cfg=bpf_target_arch=\"{architecture}\""),
            "-Cdebuginfo=2".to_owned(),
            "-Clink-arg=--btf".to_owned(),
        ];
        build
            .current_dir(PROGRAMS)
            .args(["--release", "--locked", "--target", target()?, "--target-dir"])
            .arg(&directory)
            // If the user has set a build directory, the cargo that runs this script holds its lock.
            .env("CARGO_BUILD_BUILD_DIR", &directory)
            .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        let output = build.output().map_err(|error| format!("{:?}: {error}", build.get_program()))?;
        if !output.status.success() {
            return Err(format!(
                "building the eBPF programs failed:\n{}",
                String::from_utf8_lossy(&output.stderr)
            )
            .into());
        }
        Ok(directory.join(target()?).join("release/pods-api-ebpf"))
    }
}

/// The directory in which the programs are built. All profiles and features of this package share it, so that
/// the programs are built only once. `OUT_DIR` is `TARGET/PROFILE/build/PACKAGE-HASH/out`.
fn shared_directory(out: &Path) -> PathBuf {
    out.ancestors().nth(4).unwrap_or(out).join("ebpf")
}

/// Copies the object file without its debug information, which is nine tenths of it. BTF is kept. Copies the
/// whole file if LLVM's tools are not installed.
fn strip(from: &Path, to: &Path) -> Result<(), Box<dyn Error>> {
    let debian = fs::read_dir("/usr/lib")
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path().join("bin/llvm-objcopy"));
    let tool = debian.filter(|path| path.is_file()).max().unwrap_or("llvm-objcopy".into());
    if !succeeds(Command::new(tool).arg("--strip-debug").args([from.as_os_str(), to.as_os_str()])) {
        fs::copy(from, to)?;
    }
    Ok(())
}

/// Sets the flag `BTF_INT_CHAR` of the type `u8`, so that bpftool prints byte arrays as text. Rust has no
/// type with that flag. Documentation/bpf/btf.rst of the kernel describes the format.
fn mark_bytes_as_text(path: &Path) -> Result<(), Box<dyn Error>> {
    const MAGIC: u16 = 0xEB9F;
    const HEADER_BYTES: u32 = 24;
    const KIND_INT: u32 = 1 << 24;
    const INT_CHAR: u32 = 2 << 24;
    let is_big = target()?.starts_with("bpfeb");
    let encode = |word: u32| if is_big { word.to_be_bytes() } else { word.to_le_bytes() };
    let decode = |bytes: [u8; 4]| if is_big { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) };
    let find = |bytes: &[u8], wanted: &[u8]| bytes.windows(wanted.len()).position(|part| part == wanted);
    let mut object = fs::read(path)?;

    // The header begins with the magic number, the version, the flags, and its own length.
    let magic = if is_big { MAGIC.to_be_bytes() } else { MAGIC.to_le_bytes() };
    let header = find(&object, &[&magic[..], &[1, 0], &encode(HEADER_BYTES)].concat())
        .ok_or("the object has no BTF")?;
    // It continues with the offset and the length of the types, and with those of the strings.
    let (words, _) = object[header..].as_chunks();
    let [types, strings] = [2, 4].map(|index| {
        let start = header + (HEADER_BYTES + decode(words[index])) as usize;
        start..start + decode(words[index + 1]) as usize
    });
    let name = find(&object[strings], b"\0u8\0").ok_or("the BTF has no name u8")? as u32 + 1;
    // An integer type consists of its name, its kind, its size in bytes, and a word with its flags and bits.
    let byte = |flags: u32| [name, KIND_INT, 1, flags | 8].map(encode).concat();
    let start = types.start + find(&object[types], &byte(0)).ok_or("the BTF has no type u8")?;
    let marked = byte(INT_CHAR);
    object[start..start + marked.len()].copy_from_slice(&marked);
    Ok(fs::write(path, object)?)
}

fn has_linker() -> bool {
    succeeds(Command::new("bpf-linker").arg("--version"))
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

//! A macro for the commit that pods-api is built from.
//!
//! If a build script read the commit, each new commit would compile the server's library again. With a macro,
//! it compiles only `main.rs`. The crate git-version has such a macro, but it also runs after each change of
//! git's index.
//!
//! It must not know the crates of the server.

mod checkout;

use std::env;
use std::path::PathBuf;

use checkout::Checkout;
use proc_macro::TokenStream;

/// Replaces the commit, for a build without git.
const VARIABLE: &str = "PODS_API_BUILD_COMMIT";

/// Expands to a string: `PODS_API_BUILD_COMMIT`, or else the commit of the repository, or else an empty one.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let Checkout { commit, files } = match env::var(VARIABLE) {
        Ok(commit) if !commit.is_empty() => Checkout { commit, files: Vec::new() },
        _ => package.parent().and_then(Checkout::read).unwrap_or_default(),
    };
    // The commit becomes the value of a metric's label.
    let code = if commit.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c)) {
        // The constants tell cargo what the result depends on. They are not part of the program.
        let files: String =
            files.iter().map(|file| format!("const _: &[u8] = include_bytes!({file:?});")).collect();
        format!("{{ const _: Option<&str> = option_env!({VARIABLE:?}); {files} {commit:?} }}")
    } else {
        format!("compile_error!(\"{VARIABLE} can have only letters, digits and + - . _\")")
    };
    code.parse().expect("all strings in the code are quoted")
}

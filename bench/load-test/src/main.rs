//! The program `pods-bench`.

#![forbid(unsafe_code)]

use std::process::ExitCode;

#[allow(clippy::print_stderr, reason = "prints the error of the command")]
fn main() -> ExitCode {
    match pods_bench::commands::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

//! The program `pods-api`. It knows the commit, so that a new commit does not compile the library again.

fn main() -> std::process::ExitCode {
    pods_api::run(pods_api_commit::commit!())
}

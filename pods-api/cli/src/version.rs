//! `version`: prints the version and the commit of this program, and of the server if one answers.

use clap::Args;
use pods_api_core::service::ServerStatus;
use pods_api_process::causes::with_causes;
use pods_api_process::commit::commit;
use serde::Serialize;

use super::error::ClientError;
use super::output::{ReportFormat, print_note};
use super::status::StatusAddress;

/// The arguments of `version`.
#[derive(Debug, Args)]
pub struct Version {
    #[command(flatten)]
    server: StatusAddress,
    /// How to print the result. With text, the commits go to standard error
    #[arg(short, long, value_enum, default_value_t)]
    output: ReportFormat,
}

impl Version {
    pub(super) fn run(&self) -> Result<(), ClientError> {
        let status = self.server.status();
        let builds = Builds {
            client: Build { version: env!("CARGO_PKG_VERSION"), commit: commit() },
            server: status.as_ref().ok().map(Build::of_server),
        };
        self.output.print(&builds, |builds| {
            builds.iter().map(|(name, build)| format!("{name} {}\n", build.version)).collect()
        })?;
        if matches!(self.output, ReportFormat::Text) {
            // Scripts read the lines above, so standard output has nothing else.
            for (name, build) in builds.iter() {
                print_note(&format!("commit of the {name}: {}", build.commit))?;
            }
        }
        if let Err(error) = status {
            print_note(&with_causes(&error))?;
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct Builds<'a> {
    client: Build<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<Build<'a>>,
}

impl Builds<'_> {
    fn iter(&self) -> impl Iterator<Item = (&str, Build<'_>)> {
        [("client", self.client)].into_iter().chain(self.server.map(|server| ("server", server)))
    }
}

#[derive(Clone, Copy, Serialize)]
struct Build<'a> {
    version: &'a str,
    commit: &'a str,
}

impl<'a> Build<'a> {
    fn of_server(ServerStatus { version, commit, .. }: &'a ServerStatus) -> Self {
        Self { version, commit }
    }
}

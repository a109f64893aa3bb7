//! `version`: prints the version of this program, and of the server if one answers.

use std::io::{self, Write as _};

use clap::Args;

use super::error::ClientError;
use super::output::print_note;
use super::status::StatusAddress;
use crate::util::causes::with_causes;

/// The arguments of `version`.
#[derive(Debug, Args)]
pub struct Version {
    #[command(flatten)]
    server: StatusAddress,
}

impl Version {
    pub(super) fn run(&self) -> Result<(), ClientError> {
        writeln!(io::stdout(), "client {}", env!("CARGO_PKG_VERSION"))?;
        match self.server.status() {
            Ok(status) => Ok(writeln!(io::stdout(), "server {}", status.version)?),
            Err(error) => print_note(&with_causes(&error)),
        }
    }
}

//! The state directory, which keeps data for the next start of the server:
//!
//! - The pods that were served last. [`StateSaver`] writes them while the server runs. At the next start, the API server
//!   source reads them if the API server does not respond. The store always gets those that were terminating.
//! - A revision that is greater than all that were used ([`RevisionMark`]).
//!
//! Other modules save their own files here with [`replace_file`].

mod file;
mod revision;
mod saver;

#[cfg(test)]
pub(crate) use file::save;
pub(crate) use file::{SavedPods, replace_file};
pub(crate) use revision::RevisionMark;
pub(crate) use saver::{SaveReport, StateSaver};

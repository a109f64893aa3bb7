//! The state directory, which keeps data for the next start of the server:
//!
//! - The pods that were served last, in a file and a journal of later changes. [`StateSaver`] writes them
//!   while the server runs. At the next start, the API server source sends them if the API server does not
//!   list pods. The store always gets those that were terminating.
//! - The boot in which they were saved, so that no container of an earlier boot is shown as running.
//! - The node's name, if it is not the host name.
//! - The node that the CA key and the root token belong to ([`SecretsOwner`]).
//! - A revision that is greater than all that were used ([`RevisionMark`]).
//!
//! Other modules save their own files here with [`replace_file`], and read them with [`load_file`].
//! [`restore_removed_files`] restores files that someone removes. After [`stop_writing`], nothing is saved.

mod background_file;
mod boot;
mod directory;
mod file;
mod file_range;
pub(crate) mod journal;
pub(crate) mod journaled_file;
mod node_name;
mod owner;
mod restore;
mod revision;
pub mod saved_file;
mod saver;
mod unsaved;
mod write_gate;

pub use background_file::{BackgroundFile, retry_failed_writes};
pub use boot::boot_id;
pub(crate) use directory::{LoadError, open_file};
pub use directory::{load_file, remove_unfinished_files, replace_file};
pub use file::{SavedPods, save};
pub use node_name::{load_node_name, save_node_name};
pub use owner::SecretsOwner;
pub use restore::{AUTHORITY_DIRECTORY, keep_file, keep_files_of, restore_files, restore_removed_files};
pub use revision::RevisionMark;
pub use saver::{SaveReport, SaveTrigger, StateSaver};
pub use unsaved::{SaverWaker, UnsavedPods};
pub use write_gate::{oldest_write, stop_writing, unless_replaced};

/// How long the start of a listener, or its end, waits for a write.
pub const MAX_DISK_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

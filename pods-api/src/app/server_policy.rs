//! Keeps the server's access policy current: saves it for the standby and the next server, applies the changes
//! of the entries, and ends the connections that these outdate. Runs on the control thread.

use std::time::Duration;

use pods_api_core::access::Entries;
use pods_api_core::state::BackgroundFile;
use pods_api_process::blocking::Blocking;
use tokio::time::timeout;
use tracing::info;

use super::clients::ClientServer;
use super::entries::EntryReader;
use super::saved_rules::SavedRules;
use super::{AppError, CHECK_INTERVAL, every};
use crate::config::Config;

/// A JSON object with the account that each file of an entry has last named. With it, a file that is broken
/// still denies its account after a restart.
const FILE_ACCOUNTS: &str = "entry-accounts";

/// How long a change waits for the state directory. A stalled disk must not keep an agent from being cut off,
/// and the standby reads the entries itself, too.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The policy, and its files.
pub(super) struct ServerPolicy<'a> {
    config: &'a Config,
    /// `None` without `--accounts-dir`.
    reader: Option<EntryReader>,
    /// `None` if there can be no standby.
    saved_rules: Option<SavedRules>,
    /// `None` without entries or without a state directory.
    file_accounts: Option<BackgroundFile>,
}

impl<'a> ServerPolicy<'a> {
    /// Reads the entries, and blocks meanwhile. Fails if their directory cannot be read, because the rule
    /// `uid=0` would not yield to them. Writes nothing.
    pub(super) fn load(config: &'a Config) -> Result<Self, AppError> {
        let mut reader = EntryReader::new(&config.policy);
        let mut file_accounts = None;
        if let Some((reader, directory)) = reader.as_mut().zip(config.policy.entry_directory()) {
            file_accounts =
                config.state_directory.as_ref().map(|state| BackgroundFile::new(state, FILE_ACCOUNTS));
            let remembered = file_accounts.as_ref().and_then(BackgroundFile::load).unwrap_or_default();
            let entries = reader.read_now(&Entries::remembering(remembered));
            reader
                .apply(entries.map_err(|source| AppError::Entries { directory: directory.into(), source })?);
        }
        log_private_socket(config);
        Ok(Self { config, reader, saved_rules: SavedRules::new(config), file_accounts })
    }

    /// Saves the current policy, and blocks meanwhile. Call this when the state directory belongs to this
    /// server.
    pub(super) fn save(&self) {
        let entries = self.config.policy.entries().load();
        if let Some(saved_rules) = &self.saved_rules {
            saved_rules.saver(&self.config.policy, &entries)();
        }
        self.save_file_accounts(&entries);
    }

    /// Applies the changes of the entries. Never returns.
    pub(super) async fn follow(&mut self, clients: &ClientServer) {
        if self.reader.is_none() {
            return std::future::pending().await;
        }
        let mut checks = every(CHECK_INTERVAL);
        loop {
            checks.tick().await;
            self.update(clients).await;
        }
    }

    /// Applies a change of the entries, if there is one.
    pub(super) async fn update(&mut self, clients: &ClientServer) {
        let Some(reader) = &mut self.reader else { return };
        let Some(next) = reader.read_change().await else { return };

        if let Some(saved_rules) = &self.saved_rules {
            // As a task, the write goes on after the timeout.
            let write = tokio::spawn(Blocking::Disk.run(saved_rules.saver(&self.config.policy, &next)));
            let _ = timeout(SAVE_TIMEOUT, write).await;
        }
        let changed = self.config.policy.entries().load().changed_accounts(&next);
        if !changed.is_empty() {
            clients.service.expire_revisions(changed);
        }
        reader.apply(next);
        clients.reactor.recheck_connections();
        log_private_socket(self.config);
        self.save_file_accounts(&self.config.policy.entries().load());
    }

    fn save_file_accounts(&self, entries: &Entries) {
        if let Some(file) = &self.file_accounts {
            file.save(&entries.file_accounts);
        }
    }
}

fn log_private_socket(config: &Config) {
    // Not a warning, because many agents run as root.
    if config.policy.is_about_pods() && config.is_socket_private() {
        info!(
            "pods that run as another user than the server cannot connect to the socket; --socket-mode 0666 lets them"
        );
    }
}

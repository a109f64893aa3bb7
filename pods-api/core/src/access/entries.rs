//! The entries of all service accounts, which can change while the server runs. No I/O.
//!
//! A set of entries never changes. The control thread builds the next one from the files and from the last
//! set, and replaces it as a whole.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use pods_api_process::lock;
use ring::digest::{Context, SHA256};
use tokio::sync::watch;

use super::account::AccountName;
use super::entry::{Entry, EntryEffect};
use super::usage::Usage;
use crate::pod::Revision;

/// The content of each file by its name, or why the file cannot be read.
pub type EntryFiles = BTreeMap<String, Result<Vec<u8>, String>>;

/// The account that each file has last named.
pub(crate) type FileAccounts = BTreeMap<String, AccountName>;

/// One set of entries.
#[derive(Debug, Default)]
pub struct Entries {
    by_account: HashMap<AccountName, AccountEntry>,
    /// The invalid entries whose files have never named an account.
    without_account: Vec<Entry>,
    pub file_accounts: FileAccounts,
    /// The beginning of the SHA-256 digest of the name and the content of each file, in the order of the names.
    /// An operator computes the same from the ConfigMap, to see whether a change has arrived.
    pub digest: String,
}

/// The entry of an account.
#[derive(Debug)]
pub(super) struct AccountEntry {
    pub(super) entry: Arc<Entry>,
    /// Outlasts the changes of the entry.
    pub(super) usage: Arc<Usage>,
}

/// The entries that apply now. The control thread replaces them, and all threads that serve clients read them
/// without a lock.
#[derive(Debug, Default)]
pub struct CurrentEntries {
    entries: ArcSwap<Entries>,
    /// Notifies the connections of the Kubernetes API after each replacement.
    changes: watch::Sender<()>,
    /// For each account whose entry has changed, the last revision that it can have got before. Locked at a
    /// change, and when a watch resumes.
    expired_revisions: Mutex<HashMap<AccountName, Revision>>,
    /// Why the directory cannot be read. The check `access` shows it.
    pub read_failure: ArcSwap<Option<String>>,
}

impl Entries {
    /// Creates a set without entries that remembers the files of an earlier process.
    pub fn remembering(file_accounts: FileAccounts) -> Self {
        Self { file_accounts, ..Self::default() }
    }

    /// Returns the set that follows this one when the directory has these files.
    pub fn next(&self, files: &EntryFiles) -> Self {
        let mut next = Self { digest: digest(files), ..Self::default() };
        let mut of_accounts = HashMap::<AccountName, Vec<(&str, Entry)>>::new();
        for (file, content) in files {
            let mut entry = match content {
                Ok(content) => Entry::parse(file, content),
                Err(reason) => Entry::unreadable(file, reason.clone()),
            };
            // Without its entry, the rule `uid=0` would give an agent that runs as root everything.
            entry.account = entry.account.or_else(|| self.file_accounts.get(file).cloned());
            match entry.account.clone() {
                Some(account) => {
                    next.file_accounts.insert(file.clone(), account.clone());
                    of_accounts.entry(account).or_default().push((file, entry));
                }
                None => next.without_account.push(entry),
            }
        }

        for (account, mut entries) in of_accounts {
            let files: Vec<_> = entries.iter().map(|(file, _)| *file).collect();
            let (_, mut entry) = entries.swap_remove(0);
            if files.len() > 1 {
                let fault = format!("the files {files:?} name the same account; keep only one of them");
                entry.effect = EntryEffect::Invalid(fault);
            }
            let usage = self.get(&account).map(|last| last.usage.clone()).unwrap_or_default();
            next.by_account.insert(account, AccountEntry { entry: Arc::new(entry), usage });
        }
        next
    }

    /// Whether no account has an entry.
    pub fn is_empty(&self) -> bool {
        self.by_account.is_empty()
    }

    pub(super) fn get(&self, account: &AccountName) -> Option<&AccountEntry> {
        self.by_account.get(account)
    }

    /// Returns the entries that have an account, in the order of these.
    pub(super) fn of_accounts(&self) -> Vec<(&AccountName, &AccountEntry)> {
        let mut entries: Vec<_> = self.by_account.iter().collect();
        entries.sort_unstable_by_key(|(account, _)| *account);
        entries
    }

    /// Returns the accounts that have an entry, in order.
    pub fn accounts(&self) -> impl Iterator<Item = &AccountName> {
        self.of_accounts().into_iter().map(|(account, _)| account)
    }

    /// Returns all entries. Those without an account are last.
    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.of_accounts().into_iter().map(|(_, known)| &*known.entry).chain(&self.without_account)
    }

    /// Whether the set has an equal entry.
    pub fn contains(&self, entry: &Entry) -> bool {
        match &entry.account {
            Some(account) => self.get(account).is_some_and(|known| *known.entry == *entry),
            None => self.without_account.contains(entry),
        }
    }

    /// Returns the accounts for which `next` has another effect than this set.
    pub fn changed_accounts(&self, next: &Self) -> Vec<AccountName> {
        let has_changed = |account: &&AccountName| {
            let [before, after] = [self, next].map(|set| set.get(account).map(|known| &known.entry.effect));
            before != after
        };
        let added = next.by_account.keys().filter(|account| !self.has_account(account));
        self.by_account.keys().filter(has_changed).chain(added).cloned().collect()
    }

    pub fn has_account(&self, account: &AccountName) -> bool {
        self.by_account.contains_key(account)
    }
}

impl CurrentEntries {
    pub fn load(&self) -> Guard<Arc<Entries>> {
        self.entries.load()
    }

    pub fn replace(&self, entries: Entries) {
        self.entries.store(Arc::new(entries));
        self.changes.send_replace(());
    }

    pub(crate) fn expire_revisions(&self, account: AccountName, until: Revision) {
        let mut expired = lock(&self.expired_revisions);
        let last = expired.entry(account).or_default();
        *last = until.max(*last);
    }

    pub(crate) fn has_expired(&self, account: &AccountName, revision: Revision) -> bool {
        lock(&self.expired_revisions).get(account).is_some_and(|last| revision <= *last)
    }

    /// Returns a receiver that is notified after each later replacement.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Replaces the entries by those of these files, each with its name and its text.
    #[cfg(any(test, feature = "testing"))]
    pub(super) fn replace_by_texts(&self, files: &[(&str, &str)]) {
        let files = files.iter().map(|(name, text)| ((*name).to_owned(), Ok(text.as_bytes().to_vec())));
        self.replace(self.load().next(&files.collect()));
    }
}

fn digest(files: &EntryFiles) -> String {
    let mut context = Context::new(&SHA256);
    for (name, content) in files {
        context.update(name.as_bytes());
        context.update(content.as_deref().unwrap_or_default());
    }
    context.finish().as_ref()[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(entries: &CurrentEntries) -> Vec<String> {
        entries.load().iter().map(Entry::to_string).collect()
    }

    #[test]
    fn broken_file_denies_the_account_that_it_last_named_until_it_is_removed() {
        let entries = CurrentEntries::default();
        entries.replace_by_texts(&[("a", "serviceAccount: shop/a")]);
        for broken in ["{", "serviceAccount: a"] {
            entries.replace_by_texts(&[("a", broken), ("b", "serviceAccount: shop/b")]);
            let [a, b] = &described(&entries)[..] else { panic!() };
            assert!(a.contains("is invalid, and denies shop/a") && b.contains("admits"), "{a}, {b}");
        }
        entries.replace_by_texts(&[]);
        entries.replace_by_texts(&[("a", "{")]);
        assert!(described(&entries)[0].contains("denies nobody") && entries.load().is_empty());
    }

    #[test]
    fn digest_is_that_of_the_names_and_the_contents() {
        let entries = CurrentEntries::default();
        // The digests of "" and of "abc", from FIPS 180.
        entries.replace_by_texts(&[]);
        assert_eq!(entries.load().digest, "e3b0c44298fc");
        entries.replace_by_texts(&[("c", ""), ("a", "b")]);
        assert_eq!(entries.load().digest, "ba7816bf8f01");
    }

    #[test]
    fn two_entries_for_one_account_deny_it() {
        let entries = CurrentEntries::default();
        entries.replace_by_texts(&[("a", "serviceAccount: shop/a"), ("b", "serviceAccount: shop/a")]);
        let [entry] = &described(&entries)[..] else { panic!() };
        assert!(entry.contains(r#"denies shop/a: the files ["a", "b"] name the same account"#), "{entry}");
    }
}

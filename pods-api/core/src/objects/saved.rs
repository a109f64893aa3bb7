//! Saves the objects of one kind in the state directory, and reads them. Runs on threads for blocking calls.
//!
//! The file is JSON, and has the name of the resource. A save appends the changed objects to the file's
//! [journal](crate::state::journal). An entry has the version of the cache, and three blocks for each object:
//! its name, its metadata and the rest of its text. The last two are empty if the object has gone.

use std::fs::File;
use std::io::{self, Read as _};
use std::mem;
use std::path::Path;
use std::sync::Arc;

use crate::sizing::memory::ListBudget;
use imbl::ordmap::DiffItem;
use pods_api_wire::JsonItems;
use serde::{Deserialize, Serialize};

use super::cached::ObjectsByName;
use super::decode;
use super::object::ClusterObject;
use crate::pod::Revision;
use crate::state::journal::{JournalEntry, SavedFileId, SavedJournal};
use crate::state::journaled_file::{IdentifiedFile, JournaledFile, PIECE_BYTES};
use crate::state::saved_file::shared_values;
use crate::state::{LoadError, open_file};

/// The objects of one moment.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct SavedObjects {
    /// The node for which they were requested.
    pub(super) node: String,
    pub(super) version: Revision,
    pub(super) objects: ObjectsByName,
    /// The memory that the objects take.
    pub(super) bytes: usize,
}

/// Writes one file and its journal.
#[derive(Debug)]
pub(super) struct ObjectWriter {
    file: JournaledFile,
    /// The objects of the last save.
    last: SavedObjects,
}

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct ObjectsFile {
    node: String,
    version: u64,
    #[serde(with = "shared_values")]
    objects: Vec<Arc<ClusterObject>>,
}

impl SavedObjects {
    /// Reads the file, with the changes in its journal. Returns `None` if it is missing or damaged, or if the
    /// objects exceed the budget of a list.
    pub(super) fn load(directory: &Path, name: &str, budget: ListBudget) -> Option<Self> {
        // The journal comes first. If a running server replaces the file meanwhile, that has all changes.
        let journal = SavedJournal::open(directory, name);
        open_file(directory, name, |file| {
            let (mut saved, id) = Self::read(file, budget)?;
            if let Some(journal) = journal {
                journal.replay(id, |entry| saved.apply(entry, budget));
            }
            // The replay has ended early if the objects have outgrown the budget.
            require_within(saved.bytes, budget)?;
            Ok(saved)
        })
    }

    fn read(file: File, budget: ListBudget) -> Result<(Self, SavedFileId), LoadError> {
        let mut file = IdentifiedFile::new(file);
        let mut saved = Self::default();
        let mut items = JsonItems::new("objects");
        let mut piece = vec![0; PIECE_BYTES];
        while let length @ 1.. = file.read(&mut piece)? {
            items.push(&piece[..length]);
            while let Some(item) = items.next_item() {
                let object: ClusterObject = serde_json::from_slice(&item).map_err(LoadError::unusable)?;
                saved.set(object.name.clone(), Some(object.into()));
            }
            require_within(saved.bytes + items.buffered_bytes(), budget)?;
        }

        let rest: ObjectsFile = serde_json::from_slice(&items.finish()).map_err(LoadError::unusable)?;
        Ok((Self { node: rest.node, version: Revision(rest.version), ..saved }, file.id))
    }

    fn apply(&mut self, mut entry: JournalEntry, budget: ListBudget) -> Result<(), LoadError> {
        let version = entry.take_text()?.parse().map_err(LoadError::unusable)?;
        while !entry.is_empty() {
            let name = entry.take_text()?;
            let metadata = entry.take_text()?;
            let rest = entry.take_text()?;
            let object = if metadata.is_empty() {
                None
            } else {
                let text = format!(r#"{{"metadata":{metadata}{rest}"#);
                Some(decode(text.as_bytes(), &self.objects).map_err(LoadError::unusable)?)
            };
            self.set(name.into(), object);
            require_within(self.bytes, budget)?;
        }
        self.version = Revision(version);
        Ok(())
    }

    /// `None` removes the object.
    fn set(&mut self, name: Box<str>, object: Option<Arc<ClusterObject>>) {
        self.bytes += object.as_deref().map_or(0, ClusterObject::memory_bytes);
        let old = match object {
            Some(object) => self.objects.insert(name, object),
            None => self.objects.remove(&name),
        };
        self.bytes -= old.as_deref().map_or(0, ClusterObject::memory_bytes);
    }
}

impl ObjectWriter {
    pub(super) fn new(name: &'static str) -> Self {
        Self { file: JournaledFile::new(name), last: SavedObjects::default() }
    }

    /// Saves what has changed since the last save. Returns the size of what it has written.
    pub(super) fn save(&mut self, directory: &Path, new: SavedObjects) -> io::Result<u64> {
        let old = mem::replace(&mut self.last, new);
        let new = &self.last;
        let version = new.version.to_string();
        // Without any object, the server may have lost its permission. The old ones then leave the disk.
        let changes = (!new.objects.is_empty()).then(|| blocks_between(&old, new, &version));
        let saved = self.file.save(directory, changes.as_deref(), |output| {
            let objects = new.objects.values().cloned().collect();
            let content = ObjectsFile { node: new.node.clone(), version: new.version.0, objects };
            Ok(serde_json::to_writer(output, &content)?)
        })?;
        Ok(saved.bytes())
    }
}

/// The error leaves the file in place, for a server with more memory.
pub(super) fn require_within(bytes: usize, mut budget: ListBudget) -> io::Result<()> {
    budget.spend(bytes).map_err(|error| io::Error::other(format!("its list {error}")))
}

/// The blocks of an entry of the journal. There are none if nothing has changed.
fn blocks_between<'a>(old: &'a SavedObjects, new: &'a SavedObjects, version: &'a str) -> Vec<&'a [u8]> {
    let mut blocks = vec![version.as_bytes()];
    // The comparison skips the parts of the two maps that are shared.
    for difference in old.objects.diff(&new.objects) {
        let texts = match difference {
            DiffItem::Add(name, object) | DiffItem::Update { new: (name, object), .. } => {
                [&**name, &object.metadata, &object.rest]
            }
            DiffItem::Remove(name, _) => [&**name, "", ""],
        };
        blocks.extend(texts.map(str::as_bytes));
    }

    let has_changed = blocks.len() > 1 || old.version != new.version;
    if has_changed { blocks } else { Vec::new() }
}

#[cfg(test)]
mod tests;

//! Saves the verdicts in the state directory, and reads them. Runs on threads for blocking calls.
//!
//! The file is a JSON object with the UID of the cluster, the namespaces by their UIDs, and the UID of each
//! pod's namespace. A save appends one block to the file's [journal](crate::state::journal): an object of the
//! same form with what has changed, in which `null` removes a pod or a namespace.
//!
//! A verdict never changes, so a file of any age is right. Pods whose namespace is not known are left out,
//! because the next read has the same result.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, BufReader, Write};
use std::mem;
use std::path::Path;
use std::sync::Arc;

use crate::sizing::memory::ListBudget;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Map, json};

use super::verdicts::{ProvenNamespace, Verdict, Verdicts};
use crate::objects::ClusterObject;
use crate::objects::saved::require_within;
use crate::pod::{NamespaceUid, PodUid};
use crate::state::journal::{JournalBlock, SavedJournal};
use crate::state::journaled_file::{FileOutput, IdentifiedFile, JournaledFile, PIECE_BYTES};
use crate::state::open_file;

pub(super) const FILE: &str = "pod-namespaces";

/// The verdicts that an earlier process has saved.
#[derive(Debug, Clone, Default)]
pub(crate) struct SavedVerdicts {
    pub(super) cluster: Option<NamespaceUid>,
    pub(super) pods: Vec<(PodUid, NamespaceUid)>,
    pub(super) namespaces: HashMap<NamespaceUid, ProvenNamespace>,
}

/// Writes the file and its journal.
#[derive(Debug)]
pub(super) struct VerdictFile {
    file: JournaledFile,
    /// The verdicts of the last save.
    last: Arc<Verdicts>,
}

/// The content of the file, or of a block of its journal. A namespace is read as a [`SavedNamespace`], and
/// written from a [`ProvenNamespace`].
#[derive(Serialize, Deserialize)]
struct Changes<N> {
    cluster: Option<String>,
    namespaces: BTreeMap<String, Option<N>>,
    pods: BTreeMap<String, Option<String>>,
}

#[derive(Serialize, Deserialize)]
struct SavedNamespace {
    cluster: Option<String>,
    name: String,
    version: u64,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

impl SavedVerdicts {
    /// Reads the file, with the changes in its journal. Returns `None` if it is missing or damaged, or if it
    /// exceeds the budget of a list.
    pub(super) fn load(directory: &Path, budget: ListBudget) -> Option<Self> {
        // The journal comes first. If a running server replaces the file meanwhile, that has all changes.
        let journal = SavedJournal::open(directory, FILE);
        open_file(directory, FILE, |file| {
            require_within(usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX), budget)?;
            let mut file = IdentifiedFile::new(file);
            let mut all: Changes<SavedNamespace> =
                serde_json::from_reader(BufReader::with_capacity(PIECE_BYTES, &mut file))?;

            if let Some(journal) = journal {
                journal.replay(file.id, |mut entry| {
                    all.apply(entry.take_json()?);
                    Ok(())
                });
            }
            Ok(all.into_saved())
        })
    }

    /// Returns what a save and a load would give.
    #[cfg(test)]
    pub(crate) fn of(verdicts: &Verdicts) -> Self {
        let text = serde_json::to_vec(&Changes::between(&Verdicts::default(), verdicts)).unwrap();
        serde_json::from_slice::<Changes<_>>(&text).unwrap().into_saved()
    }
}

impl Default for VerdictFile {
    fn default() -> Self {
        Self { file: JournaledFile::new(FILE), last: Arc::default() }
    }
}

impl VerdictFile {
    /// Saves what has changed since the last save. Returns the size of what it has written.
    pub(super) fn save(&mut self, directory: &Path, new: Arc<Verdicts>) -> io::Result<u64> {
        let old = mem::replace(&mut self.last, new);
        let new = &*self.last;
        let changes = Some(Changes::between(&old, new)).filter(|changes| !changes.is_empty());
        // Without any namespace, the server may have lost its permission. Their labels then leave the disk.
        let has_lost_all = old.has_namespaces() && !new.has_namespaces();
        let blocks = (!has_lost_all).then_some(changes.as_slice());
        drop(old);

        let write_all =
            |output: &mut FileOutput<'_>| Changes::between(&Verdicts::default(), new).write_to(output);
        Ok(self.file.save(directory, blocks, write_all)?.bytes())
    }
}

impl JournalBlock for Changes<ProvenNamespace> {
    fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        Ok(serde_json::to_writer(output, self)?)
    }
}

/// Copies the labels and the annotations of one namespace at a time.
impl Serialize for ProvenNamespace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        SavedNamespace::of(self).serialize(serializer)
    }
}

impl Changes<ProvenNamespace> {
    /// The comparison skips the parts of the maps that are shared. The result shares the namespaces.
    fn between(old: &Verdicts, new: &Verdicts) -> Self {
        let cluster = new.cluster.as_ref().map(ToString::to_string);
        let mut changes = Self { cluster, namespaces: BTreeMap::new(), pods: BTreeMap::new() };
        for difference in old.namespaces.diff(&new.namespaces) {
            let (uid, namespace) = new_value(&difference);
            changes.namespaces.insert(uid.to_string(), namespace.cloned());
        }
        for difference in old.pods.diff(&new.pods) {
            match new_value(&difference) {
                (pod, Some(Verdict::Namespace(uid))) => {
                    changes.pods.insert(pod.to_string(), Some(uid.to_string()))
                }
                (pod, None) => changes.pods.insert(pod.to_string(), None),
                (_, Some(Verdict::Unknown)) => continue,
            };
        }
        changes
    }

    fn is_empty(&self) -> bool {
        self.namespaces.is_empty() && self.pods.is_empty()
    }
}

impl Changes<SavedNamespace> {
    fn apply(&mut self, later: Self) {
        self.cluster = later.cluster;
        self.namespaces.extend(later.namespaces);
        self.pods.extend(later.pods);
    }

    fn into_saved(self) -> SavedVerdicts {
        let namespaces = self.namespaces.into_iter().filter_map(|(uid, namespace)| {
            let namespace = namespace?.into_proven(&uid)?;
            Some((uid.into(), namespace))
        });
        SavedVerdicts {
            cluster: self.cluster.map(Into::into),
            pods: self.pods.into_iter().filter_map(|(pod, uid)| Some((pod.into(), uid?.into()))).collect(),
            namespaces: namespaces.collect(),
        }
    }
}

impl SavedNamespace {
    fn of(namespace: &ProvenNamespace) -> Self {
        let message = namespace.object.to_message();
        Self {
            cluster: namespace.cluster.as_ref().map(ToString::to_string),
            name: message.name,
            version: namespace.object.version,
            labels: message.labels,
            annotations: message.annotations,
        }
    }

    fn into_proven(self, uid: &str) -> Option<ProvenNamespace> {
        let metadata = json!({
            "name": self.name,
            "uid": uid,
            "resourceVersion": self.version.to_string(),
            "labels": self.labels,
            "annotations": self.annotations,
        });
        let object = ClusterObject::read(Map::from_iter([("metadata".to_owned(), metadata)]))?;
        Some(ProvenNamespace { object: object.into(), cluster: self.cluster.map(Into::into), read_at: None })
    }
}

/// The value is `None` if the key was removed.
fn new_value<'a, K, V>(difference: &DiffItem<'a, 'a, K, V>) -> (&'a K, Option<&'a V>) {
    match *difference {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => (key, Some(value)),
        DiffItem::Remove(key, _) => (key, None),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::sizing::memory::ListLimit;

    use super::*;

    const FIRST_FORMAT: &str = r#"{"cluster":"c1","namespaces":{"n1":{"cluster":"c1","name":"shop","version":7,"labels":{"team":"red"},"annotations":{"a":"b"}}},"pods":{"p1":"n1"}}"#;

    fn load(directory: &Path) -> Verdicts {
        let saved = SavedVerdicts::load(directory, ListLimit::default().budget()).unwrap();
        Verdicts {
            pods: saved.pods.into_iter().map(|(pod, uid)| (pod, Verdict::Namespace(uid))).collect(),
            namespaces: saved.namespaces.into_iter().collect(),
            cluster: saved.cluster,
            ..Verdicts::default()
        }
    }

    #[test]
    fn first_format_is_read_and_written() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        fs::write(&path, FIRST_FORMAT).unwrap();
        let verdicts = load(directory.path());
        assert_eq!(verdicts.namespace(&"n1".into()).unwrap().to_message().labels["team"], "red");

        fs::remove_file(&path).unwrap();
        VerdictFile::default().save(directory.path(), verdicts.into()).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), FIRST_FORMAT);
    }

    #[test]
    fn new_pod_costs_the_same_beside_many_others() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(FILE), FIRST_FORMAT).unwrap();
        let mut verdicts = load(directory.path());
        let shop = Verdict::Namespace("n1".into());
        verdicts.pods.extend((0..1000).map(|number| (PodUid::from(number.to_string()), shop.clone())));
        let mut file = VerdictFile::default();
        file.save(directory.path(), verdicts.clone().into()).unwrap();

        verdicts.pods.insert("new".into(), shop);
        verdicts.pods.remove("p1");
        assert!(file.save(directory.path(), verdicts.clone().into()).unwrap() < 150);
        assert_eq!(load(directory.path()).pods, verdicts.pods);
        assert_eq!(file.save(directory.path(), verdicts.into()).unwrap(), 0);

        file.save(directory.path(), Arc::default()).unwrap();
        let files: Vec<_> =
            fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path()).collect();
        assert!(files.iter().all(|file| !fs::read_to_string(file).unwrap().contains("red")), "{files:?}");
    }
}

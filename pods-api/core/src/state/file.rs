//! The file of saved pods.
//!
//! It contains a line that names the format, the time, the node's name, the pods, and a CRC-32 of everything
//! before it. The length of the name and of each pod precedes them. Every release reads this format, so a
//! rollback has pods, too.
//!
//! An entry of its [journal](super::journal) has two blocks for each changed pod: its UID and its encoding. A
//! pod that has left has an empty encoding.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crc32fast::Hasher;
use pods_api_wire::PodView;

use super::boot::BootRecord;
use super::directory::{LoadError, try_open_file};
use super::file_range::FileRange;
use super::journal::{SavedFileId, SavedJournal};
use super::journaled_file::{FileOutput, replace_identified};
use super::unsaved::ChangedPods;
use crate::pod::status::revise_saved;
use crate::pod::{Namespace, NodeName, Now, PodName, PodPool, PodUid, SourcePod};

const FORMAT: &[u8] = b"pods-api saved pods 1\n";
pub(super) const FILE: &str = "pods";

/// Pods that an earlier process saved.
#[derive(Debug, Clone, PartialEq)]
pub struct SavedPods {
    /// When they were saved.
    pub saved_at: SystemTime,
    /// Every pod that was served, with its status.
    pub pods: Vec<SourcePod>,
    /// The socket of the container runtime that had them.
    pub runtime_socket: Option<PathBuf>,
}

/// A file of saved pods with the right checksum.
struct CheckedFile {
    id: SavedFileId,
    saved_at: SystemTime,
    node: Vec<u8>,
    /// They have not been decoded yet.
    pods: FileRange,
}

impl CheckedFile {
    fn new(file: File) -> Result<Self, LoadError> {
        let Some(mut rest) = FileRange::after(FORMAT, file)? else {
            return Err(LoadError::unusable("not a file of saved pods, or one of another version"));
        };

        // The content is everything but the checksum at the end.
        let mut content = rest.take(rest.len().saturating_sub(size_of::<u32>() as u64))?;
        let mut hasher = Hasher::new();
        hasher.update(FORMAT);
        let checksum = rest.take_checksum_of(&content, hasher)?;
        let id = SavedFileId { length: FORMAT.len() as u64 + content.len(), checksum };

        let saved_at = content.take_time()?;
        let node = content.take_block()?.read()?;
        Ok(Self { id, saved_at, node, pods: content })
    }
}

/// Replaces the saved pods, each an encoded core/v1 Pod.
pub fn save<'a>(
    directory: &Path,
    node: &'a NodeName,
    pods: impl Iterator<Item = &'a [u8]>,
) -> io::Result<SavedFileId> {
    replace_identified(directory, FILE, |output| write(output, node, pods))
}

/// Writes the content of the file. It has the time, so its ID differs even if the pods are the same.
pub(super) fn write<'a>(
    output: &mut FileOutput<'_>,
    node: &'a NodeName,
    pods: impl Iterator<Item = &'a [u8]>,
) -> io::Result<()> {
    output.write_all(FORMAT)?;
    output.write_all(&unix_seconds().to_be_bytes())?;
    for block in std::iter::once(node.as_str().as_bytes()).chain(pods) {
        output.write_all(&(block.len() as u64).to_be_bytes())?;
        output.write_all(block)?;
    }
    output.write_checksum()
}

/// The blocks of an entry of the journal.
pub(super) fn blocks_of(changed: &ChangedPods) -> Vec<&[u8]> {
    let blocks = changed.iter().flat_map(|(uid, record)| {
        [uid.as_str().as_bytes(), record.as_ref().map_or(&[], |record| record.pod_bytes())]
    });
    blocks.collect()
}

impl SavedPods {
    /// Whether the directory has a file of saved pods.
    pub fn exist(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// The node whose pods are saved. `None` if the file is missing or damaged.
    pub(super) fn node_in(directory: &Path) -> Option<String> {
        let file = File::open(directory.join(FILE)).ok()?;
        String::from_utf8(CheckedFile::new(file).ok()?.node).ok()
    }

    /// Reads the saved pods of this node, with the changes in the journal. Returns `None` if there are none.
    /// If the node has rebooted since, their containers have ended.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or belongs to another node. A file that was read is moved aside,
    /// so that the next save does not overwrite it and it can be examined.
    pub fn load(directory: &Path, node: &NodeName, pool: &PodPool) -> Result<Option<Self>, String> {
        // The journal comes first. If a running server replaces the file meanwhile, that has all changes.
        let journal = SavedJournal::open(directory, FILE);
        let file = try_open_file(directory, FILE, |file| Self::read(file, node, pool))?;
        let Some((mut saved, id)) = file else { return Ok(None) };
        if let Some(journal) = journal {
            saved.replay(journal, id, pool);
        }

        let boot = BootRecord::load(directory, id);
        let now = Now::read();
        let has_rebooted = boot.is_other_boot(&BootRecord::current());
        if has_rebooted {
            tracing::info!("the node has rebooted since the pods were saved, so their containers have ended");
        }
        let pods = saved.pods.into_iter().map(|pod| revise_saved(pod, has_rebooted, now)).collect();
        Ok(Some(Self { pods, runtime_socket: boot.runtime_socket, ..saved }))
    }

    /// Applies the valid entries of the journal to the pods of the file `base`.
    fn replay(&mut self, journal: SavedJournal, base: SavedFileId, pool: &PodPool) {
        // `None` stands for a pod that has left.
        let mut pods: BTreeMap<_, _> = self.pods.drain(..).map(|pod| (pod.uid.clone(), Some(pod))).collect();
        journal.replay(base, |mut entry| {
            let mut changed = Vec::new();
            while !entry.is_empty() {
                let uid = PodUid::from(&*entry.take_text()?);
                let encoding = entry.take_block()?;
                let pod = if encoding.is_empty() { None } else { Some(read_pod(&encoding, pool)?) };
                changed.push((uid, pod));
            }
            self.saved_at = entry.saved_at;
            pods.extend(changed);
            Ok(())
        });
        self.pods.extend(pods.into_values().flatten());
    }

    /// Reads the file without its journal.
    fn read(file: File, node: &NodeName, pool: &PodPool) -> Result<(Self, SavedFileId), LoadError> {
        let mut file = CheckedFile::new(file)?;
        if file.node != node.as_str().as_bytes() {
            let saved_node = String::from_utf8_lossy(&file.node);
            let reason = format!("it has the pods of the node {saved_node}, and this node is {node}");
            return Err(LoadError::Unusable(reason));
        }
        let mut pods = Vec::new();
        while !file.pods.is_empty() {
            pods.push(read_pod(&file.pods.take_block()?, pool)?);
        }
        Ok((Self { saved_at: file.saved_at, pods, runtime_socket: None }, file.id))
    }
}

pub(super) fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

fn read_pod(block: &FileRange, pool: &PodPool) -> Result<SourcePod, LoadError> {
    let pod = block.read()?;
    let view = PodView::parse(&pod)
        .map_err(|error| LoadError::Unusable(format!("it has a pod that cannot be read: {error}")))?;
    let uid = PodUid::from(&*view.uid);
    Ok(SourcePod {
        pod: pool.share(&uid, &pod),
        uid,
        namespace: Namespace::from(&*view.namespace),
        name: PodName::from(&*view.name),
        is_uid_provisional: false,
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::pod::status::testing::condition;
    use crate::pod::testing::PodSketch;
    use crate::state::replace_file;

    fn pod(uid: &str) -> SourcePod {
        PodSketch::new(uid).padding(100).source_pod()
    }

    fn saved(uids: &[&str]) -> (tempfile::TempDir, NodeName) {
        let (directory, node) = (tempfile::tempdir().unwrap(), NodeName::from("node-1"));
        let pods: Vec<_> = uids.iter().map(|uid| pod(uid).pod).collect();
        save(directory.path(), &node, pods.iter().map(|pod| &**pod)).unwrap();
        (directory, node)
    }

    fn load(directory: &Path, node: &NodeName) -> Result<Option<SavedPods>, String> {
        SavedPods::load(directory, node, &PodPool::default())
    }

    #[test]
    fn large_saved_pod_shares_its_bytes_with_a_listed_one() {
        let (directory, node) = saved(&[]);
        let large = PodSketch::new("a").padding(200_000).source_pod();
        save(directory.path(), &node, std::iter::once(&*large.pod)).unwrap();
        let pool = PodPool::default();

        let loaded = SavedPods::load(directory.path(), &node, &pool).unwrap().unwrap();
        assert_eq!(pool.share(&large.uid, &large.pod).as_ptr(), loaded.pods[0].pod.as_ptr());
    }

    #[test]
    fn file_that_cannot_be_read_is_not_moved_aside() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join(FILE)).unwrap();
        let error = load(directory.path(), &NodeName::from("node-1")).unwrap_err();
        assert!(error.starts_with("cannot read"), "{error}");
        assert!(directory.path().join(FILE).exists());
    }

    #[test]
    fn saved_pods_are_loaded_as_they_were() {
        let (directory, node) = saved(&["a", "b"]);
        let loaded = load(directory.path(), &node).unwrap().unwrap();
        assert_eq!(loaded.pods, ["a", "b"].map(pod));
        assert!(loaded.saved_at.elapsed().unwrap() < Duration::from_secs(3600));
        let mode = fs::metadata(directory.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "pods have secrets in their environment");
        assert_eq!(load(tempfile::tempdir().unwrap().path(), &node).unwrap(), None);
    }

    /// Version 0.2.0 has written the file after a graceful reboot of a real node.
    #[test]
    fn static_pod_that_a_release_has_saved_as_failed_while_it_ran_is_running() {
        let file =
            fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/saved/failed-while-running")).unwrap();
        let (directory, node) = saved(&[]);
        fs::write(directory.path().join(FILE), file).unwrap();
        let status =
            |saved: SavedPods| pods_api_wire::decode_pod(&saved.pods[0].pod).unwrap().status.unwrap();
        let file = File::open(directory.path().join(FILE)).unwrap();
        let wrong = status(SavedPods::read(file, &node, &PodPool::default()).unwrap().0);
        assert_eq!((wrong.phase(), &*condition(&wrong, "Ready")), ("Failed", "False PodFailed"));
        let healed = status(load(directory.path(), &node).unwrap().unwrap());
        assert_eq!((healed.phase(), &*condition(&healed, "Ready")), ("Running", "True"));
        assert_eq!(healed.container_statuses, wrong.container_statuses);
    }

    #[test]
    fn file_of_another_node_is_moved_aside() {
        let (directory, node) = saved(&["a"]);
        let error = load(directory.path(), &NodeName::from("node-2")).unwrap_err();
        assert!(error.contains("the node node-1, and this node is node-2"), "{error}");
        assert!(directory.path().join("pods.unusable").exists());
        assert_eq!(load(directory.path(), &node).unwrap(), None);
    }

    #[test]
    fn new_file_of_another_server_is_left_alone() {
        let (directory, node) = saved(&["a"]);
        let other = directory.path().join("pods.new-1");
        fs::write(&other, "not complete yet").unwrap();
        save(directory.path(), &node, std::iter::once(&*pod("b").pod)).unwrap();
        assert!(other.exists());
        let error =
            replace_file(directory.path(), "pods", |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(
            fs::read_dir(directory.path()).unwrap().count(),
            2,
            "the new file is removed after an error"
        );
        assert_eq!(load(directory.path(), &node).unwrap().unwrap().pods, [pod("b")]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn damaged_file_is_refused(position in any::<prop::sample::Index>(), bit in 0..8u32, cut in any::<bool>()) {
            let (directory, node) = saved(&["a", "b"]);
            let mut content = fs::read(directory.path().join(FILE)).unwrap();
            let position = position.index(content.len());
            if cut {
                content.truncate(position);
            } else {
                content[position] ^= 1 << bit;
            }
            fs::write(directory.path().join(FILE), content).unwrap();
            let loaded = load(directory.path(), &node);
            prop_assert!(matches!(&loaded, Err(error) if error.contains("moved it to")), "{loaded:?}");
        }
    }
}

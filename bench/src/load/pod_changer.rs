//! Changes the pods of a server.
//!
//! A server reads manifests from a directory. Each change is written to a staging directory first. So at the
//! moment of the change only a rename remains.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::generate::Template;

/// Changes the pods of one server in turn.
pub(crate) struct PodChanger {
    directory: PathBuf,
    staging: PathBuf,
    /// File names and contents.
    documents: Vec<(String, Template)>,
    /// The sequence number of the next change. Pods start with 0.
    next: u64,
}

/// A change that is written, but not yet visible to the server.
pub(crate) struct StagedChange {
    pub(crate) sequence: u64,
    /// Index of the changed pod.
    pub(crate) pod: usize,
    from: PathBuf,
    to: PathBuf,
}

impl PodChanger {
    /// Writes all pods into `directory`. `staging` must be on the same file system, but not inside it.
    pub(crate) fn new(directory: &Path, staging: &Path, manifests: &[Value]) -> anyhow::Result<Self> {
        let document = |(index, manifest): (usize, &Value)| {
            Some((format!("{index:05}.json"), Template::cut(manifest.to_string().as_bytes())?))
        };
        let documents: Vec<_> = manifests.iter().enumerate().filter_map(document).collect();
        ensure!(!documents.is_empty(), "no pod has the annotation that the bench changes");
        for path in [directory, staging] {
            std::fs::create_dir_all(path).with_context(|| format!("creating {}", path.display()))?;
        }
        for (name, document) in &documents {
            std::fs::write(directory.join(name), document.bytes(0))
                .with_context(|| format!("writing {name}"))?;
        }
        Ok(Self { directory: directory.to_owned(), staging: staging.to_owned(), documents, next: 1 })
    }

    /// Writes the next change to the staging directory.
    pub(crate) fn stage(&mut self) -> anyhow::Result<StagedChange> {
        let sequence = self.next;
        let pod = sequence as usize % self.documents.len();
        let (name, document) = &self.documents[pod];
        let from = self.staging.join(format!("{sequence}-{name}"));
        std::fs::write(&from, document.bytes(sequence))
            .with_context(|| format!("writing {}", from.display()))?;
        self.next += 1;
        Ok(StagedChange { sequence, pod, from, to: self.directory.join(name) })
    }
}

impl Drop for PodChanger {
    fn drop(&mut self) {
        // Removes changes that were staged but not published, too.
        let _ = std::fs::remove_dir_all(&self.staging);
    }
}

impl StagedChange {
    /// Makes the change visible to the server. Returns the time just before.
    pub(crate) fn publish(self) -> anyhow::Result<Instant> {
        let at = Instant::now();
        std::fs::rename(&self.from, &self.to)
            .with_context(|| format!("moving {} into place", self.to.display()))?;
        Ok(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::{PodPlan, manifests, sequence_of};

    #[test]
    fn pods_change_in_turn_with_increasing_sequence_numbers() {
        let directory = tempfile::tempdir().unwrap();
        let manifests = manifests(PodPlan { pods: 3, pod_bytes: 3_000 });
        let (target, staging) = (directory.path().join("manifests"), directory.path().join("staging"));
        let mut changer = PodChanger::new(&target, &staging, &manifests).unwrap();
        assert_eq!(std::fs::read_dir(&target).unwrap().count(), 3);
        for sequence in 1..=4 {
            let staged = changer.stage().unwrap();
            assert_eq!(staged.sequence, sequence);
            staged.publish().unwrap();
        }
        assert_eq!(std::fs::read_dir(&staging).unwrap().count(), 0);
        drop(changer);
        assert!(!staging.exists());
        let changed = std::fs::read(target.join("00001.json")).unwrap();
        assert_eq!(sequence_of(&changed), Some(4), "the fourth change is the second one of this pod");
    }
}

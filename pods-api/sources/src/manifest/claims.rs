//! Finds files that define the same pod, and decides which of them is used.
//!
//! Two files define the same pod if their pods have the same name or the same UID. Of all files with the same
//! pod name, the one whose file name sorts last wins. Of all files with the same pod UID, too. A file is used
//! if it wins in both groups. A new file may be a temporary copy, so it waits before it can replace another
//! file.
//!
//! The files of each group are kept sorted, so the cost of an edit does not depend on the number of files.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::hash::Hash;
use std::sync::Arc;

use pods_api_core::pod::{Namespace, PodName, PodUid, SourcePod};

/// The files by the name and by the UID of their pods.
#[derive(Debug, Default)]
pub(super) struct Claims {
    by_name: Groups<(Namespace, PodName)>,
    by_uid: Groups<PodUid>,
    /// The files that may have started or stopped to win since the last call of [`Claims::take_affected`].
    affected: BTreeSet<Arc<OsStr>>,
}

type Groups<K> = HashMap<K, BTreeSet<Claim>>;

/// The claim of one file to a name or a UID. The greatest claim wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// Whether the file has waited long enough to replace another one.
    may_replace: bool,
    file: Arc<OsStr>,
}

impl Claims {
    /// Adds a file that had no pod before.
    pub(super) fn insert(&mut self, file: &OsStr, pod: &SourcePod, may_replace: bool) {
        let claim = Claim { may_replace, file: file.into() };
        self.affected.insert(Arc::clone(&claim.file));
        let Self { by_name, by_uid, affected } = self;
        insert(by_name, name_of(pod), claim.clone(), affected);
        insert(by_uid, pod.uid.clone(), claim, affected);
    }

    /// Removes a file that has defined this pod.
    pub(super) fn remove(&mut self, file: &OsStr, pod: &SourcePod) {
        let file: Arc<OsStr> = file.into();
        let Self { by_name, by_uid, affected } = self;
        remove(by_name, &name_of(pod), &file, affected);
        remove(by_uid, &pod.uid, &file, affected);
        affected.insert(file);
    }

    /// Returns the file that wins over `file`, which defines `pod`. Returns `None` if `file` wins.
    pub(super) fn winner_over(&self, file: &OsStr, pod: &SourcePod) -> Option<&Arc<OsStr>> {
        self.groups_of(pod)
            .filter_map(BTreeSet::last)
            .map(|claim| &claim.file)
            .find(|winner| ***winner != *file)
    }

    /// Whether another file than `file` defines a pod with this name or UID.
    pub(super) fn has_other(&self, file: &OsStr, pod: &SourcePod) -> bool {
        self.groups_of(pod).flatten().any(|claim| *claim.file != *file)
    }

    /// Returns the files that may have started or stopped to win since the last call, sorted.
    pub(super) fn take_affected(&mut self) -> BTreeSet<Arc<OsStr>> {
        std::mem::take(&mut self.affected)
    }

    /// The claims to the name and to the UID of a pod.
    fn groups_of(&self, pod: &SourcePod) -> impl Iterator<Item = &BTreeSet<Claim>> {
        [self.by_name.get(&name_of(pod)), self.by_uid.get(&pod.uid)].into_iter().flatten()
    }
}

fn name_of(pod: &SourcePod) -> (Namespace, PodName) {
    (pod.namespace.clone(), pod.name.clone())
}

/// Adds a claim to its group, and the group's former winner to `affected`.
fn insert<K: Eq + Hash>(groups: &mut Groups<K>, key: K, claim: Claim, affected: &mut BTreeSet<Arc<OsStr>>) {
    let group = groups.entry(key).or_default();
    if let Some(last) = group.last() {
        affected.insert(Arc::clone(&last.file));
    }
    group.insert(claim);
}

/// Removes the claim of a file from its group, and adds the group's new winner to `affected`.
fn remove<K: Eq + Hash>(
    groups: &mut Groups<K>,
    key: &K,
    file: &Arc<OsStr>,
    affected: &mut BTreeSet<Arc<OsStr>>,
) {
    let Some(group) = groups.get_mut(key) else { return };
    // The file has one claim in the group, with either value.
    for may_replace in [false, true] {
        group.remove(&Claim { may_replace, file: Arc::clone(file) });
    }
    if let Some(last) = group.last() {
        affected.insert(Arc::clone(&last.file));
    } else {
        groups.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    fn pod(name: u8, uid: u8) -> SourcePod {
        SourcePod {
            uid: uid.to_string().into(),
            namespace: "default".into(),
            name: name.to_string().into(),
            is_uid_provisional: false,
            pod: Bytes::new(),
        }
    }

    fn are_same(a: &SourcePod, b: &SourcePod) -> bool {
        a.name == b.name || a.uid == b.uid
    }

    /// Finds the winners by comparing each file with all others. Each file has a pod and `may_replace`.
    fn winners(files: &BTreeMap<String, (SourcePod, bool)>) -> BTreeSet<String> {
        let wins = |file: &String| {
            let (pod, may_replace) = &files[file];
            !files.iter().any(|(other_file, (other, other_may_replace))| {
                are_same(pod, other) && (other_may_replace, other_file) > (may_replace, file)
            })
        };
        files.keys().filter(|file| wins(file)).cloned().collect()
    }

    proptest! {
        #[test]
        fn winners_change_only_among_affected_files(
            edits in prop::collection::vec((0..6u8, prop::option::of((0..3u8, 0..3u8, any::<bool>()))), 1..60),
        ) {
            let (mut claims, mut winning) = (Claims::default(), BTreeSet::new());
            let mut files: BTreeMap<String, (SourcePod, bool)> = BTreeMap::new();
            for (file, edit) in edits {
                let file = file.to_string();
                if let Some((before, _)) = files.remove(&file) {
                    claims.remove(OsStr::new(&file), &before);
                }
                if let Some((name, uid, may_replace)) = edit {
                    let pod = pod(name, uid);
                    let has_other = files.values().any(|(other, _)| are_same(other, &pod));
                    prop_assert_eq!(claims.has_other(OsStr::new(&file), &pod), has_other);
                    claims.insert(OsStr::new(&file), &pod, may_replace);
                    files.insert(file, (pod, may_replace));
                }
                for affected in claims.take_affected() {
                    let affected = affected.to_str().unwrap();
                    let wins = files
                        .get(affected)
                        .is_some_and(|(pod, _)| claims.winner_over(OsStr::new(affected), pod).is_none());
                    if wins {
                        winning.insert(affected.to_owned());
                    } else {
                        winning.remove(affected);
                    }
                }
                prop_assert_eq!(&winning, &winners(&files));
            }
        }
    }

    #[test]
    fn edit_affects_few_files() {
        let mut claims = Claims::default();
        for file in 0..1_000 {
            // All files define the same pod, so they are in one group.
            claims.insert(OsStr::new(&file.to_string()), &pod(0, 0), true);
        }
        claims.take_affected();
        claims.insert(OsStr::new("5000"), &pod(0, 1), true);
        assert!(claims.take_affected().len() <= 2);
        claims.remove(OsStr::new("5000"), &pod(0, 1));
        assert!(claims.take_affected().len() <= 2);
    }
}

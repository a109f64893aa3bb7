//! Finds the pod and the container of a log.

use std::time::Instant;

use super::Store;
use crate::entry::{Container, Entry, SHORT_ID};
use crate::{Index, LogPath, Match, PodExt as _};

impl Store {
    pub(crate) fn by_log_path(&self, log: LogPath<'_>, now: Instant) -> Option<Match> {
        match log {
            LogPath::File { pod_uid, container_name: None, .. } => self.by_uid(pod_uid, now),
            LogPath::File { pod_uid, container_name: Some(name), run } => {
                let entry = self.entry(pod_uid, now)?;
                let runs = || entry.containers.iter().filter(|container| *container.name == *name);
                let is_run_known = run.is_some() && !self.hidden.has_restart_counts;
                let writer = runs().find(|container| is_run_known && container.run == run);
                Some(Match {
                    container_id: writer.map(|container| container.id.clone()),
                    container_name: Some(runs().next().map_or_else(|| name.into(), |it| it.name.clone())),
                    ..entry.to_match()
                })
            }
            LogPath::Link { container_id } => self.by_container_id(container_id, now),
            LogPath::CutLink { stem } => self.by_cut_link(stem, now),
        }
    }

    /// Compares a name with those of the links of all containers. Returns only what all that fit have in common.
    fn by_cut_link(&self, stem: &str, now: Instant) -> Option<Match> {
        self.require(Index::Name)?;
        self.require(Index::ContainerId)?;
        let entries = self.uids.values().filter(|entry| !entry.is_expired(self.retention.time, now));
        let containers = entries.flat_map(|entry| entry.containers.iter().map(move |it| (&**entry, it)));
        let mut fitting = containers.filter_map(|(entry, it)| Some((entry, it, fit_link(stem, entry, it)?)));

        let (entry, container, digits) = fitting.next()?;
        let mut found = entry.to_match();
        found.container_name = Some(container.name.clone());
        // Fewer digits could also be those of a run that the cache has not seen.
        if digits >= SHORT_ID {
            found.container_id = Some(container.id.clone());
        }
        for (other_entry, other, _) in fitting {
            if !std::ptr::eq(other_entry, entry) {
                return None;
            }
            found.container_id = None;
            if other.name != container.name {
                found.container_name = None;
            }
        }
        Some(found)
    }
}

/// If the name of a container's link begins with `stem`, returns how many digits of its ID `stem` has.
fn fit_link(stem: &str, entry: &Entry, container: &Container) -> Option<usize> {
    let mut rest = stem;
    for part in [entry.pod.name(), "_", entry.pod.namespace(), "_", &container.name, "-"] {
        match rest.strip_prefix(part) {
            Some(after) => rest = after,
            None => return part.starts_with(rest).then_some(0),
        }
    }
    container.id.starts_with(rest).then_some(rest.len())
}

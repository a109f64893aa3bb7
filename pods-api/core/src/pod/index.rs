//! Finds pods by namespace and name, by address, by container ID, and by the label of agents.
//!
//! These are persistent sets: after a change, all but O(log n) nodes are shared with the published copy.
//! Their elements are pairs of key and UID, because several pods can have the same name (while an old one
//! terminates) or the same address (on the node's network).

use std::net::IpAddr;

use imbl::{OrdMap, OrdSet};

use super::container::ContainerRef;
use super::id::{ContainerId, Namespace, PodName, PodUid};
use super::injection::VIEW_LABEL;
use super::record::Record;

type NameEntry = (Namespace, PodName, PodUid);
type IpEntry = (IpAddr, PodUid);

/// The indexes of a set of records.
#[derive(Debug, Clone, Default)]
pub(super) struct Index {
    names: OrdSet<NameEntry>,
    ips: OrdSet<IpEntry>,
    /// The pod of each container and sandbox.
    containers: OrdMap<ContainerId, PodUid>,
    /// The pods with [`VIEW_LABEL`].
    pub(super) agents: OrdSet<PodUid>,
}

impl Index {
    /// Updates all indexes for the record `new`. `old` is the record that it replaces, if any, and must have
    /// the same UID and name.
    pub(super) fn replace(&mut self, old: Option<&Record>, new: &Record) {
        if old.is_none() {
            self.names.insert(name_entry(new));
        }

        // An agent is a pod with this label, which can be added and removed at any time.
        let was_agent = self.agents.contains(new.uid());
        let is_agent = new.labels().contains_key(VIEW_LABEL);
        if is_agent && !was_agent {
            self.agents.insert(new.uid().clone());
        } else if was_agent && !is_agent {
            self.agents.remove(new.uid());
        }

        self.replace_ips(old.map_or(&[], Record::pod_ips), new);
        self.replace_containers(old.map_or(&[], Record::containers), new);
    }

    fn replace_ips(&mut self, old_ips: &[IpAddr], new: &Record) {
        for ip in old_ips.iter().filter(|ip| !new.pod_ips().contains(ip)) {
            self.ips.remove(&(*ip, new.uid().clone()));
        }
        for ip in new.pod_ips().iter().filter(|ip| !old_ips.contains(ip)) {
            self.ips.insert((*ip, new.uid().clone()));
        }
    }

    fn replace_containers(&mut self, old_containers: &[ContainerRef], new: &Record) {
        if old_containers == new.containers() {
            return;
        }
        for container in old_containers.iter().filter(|container| !new.containers().contains(container)) {
            self.remove_container(&container.id, new.uid());
        }
        for container in new.containers().iter().filter(|container| !old_containers.contains(container)) {
            self.containers.insert(container.id.clone(), new.uid().clone());
        }
    }

    /// Removes a record.
    pub(super) fn remove(&mut self, record: &Record) {
        self.names.remove(&name_entry(record));
        self.agents.remove(record.uid());
        for ip in record.pod_ips() {
            self.ips.remove(&(*ip, record.uid().clone()));
        }
        for container in record.containers() {
            self.remove_container(&container.id, record.uid());
        }
    }

    fn remove_container(&mut self, id: &ContainerId, pod: &PodUid) {
        if self.containers.get(id) == Some(pod) {
            self.containers.remove(id);
        }
    }

    /// The containers and sandboxes whose IDs begin with `prefix`, in order, each with its pod.
    pub(super) fn by_container_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a ContainerId, &'a PodUid)> {
        self.containers
            .range(ContainerId::from(prefix)..)
            .take_while(move |(id, _)| id.as_str().starts_with(prefix))
    }

    /// The UIDs of the pods with this name, in order.
    pub(super) fn by_name<'a>(
        &'a self,
        namespace: &Namespace,
        name: &PodName,
    ) -> impl Iterator<Item = &'a PodUid> {
        let first = (namespace.clone(), name.clone(), PodUid::from(""));
        self.names
            .range(first..)
            .take_while(move |entry| entry.0 == *namespace && entry.1 == *name)
            .map(|(_, _, uid)| uid)
    }

    /// The UIDs of the pods in a namespace.
    pub(super) fn in_namespace<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = &'a PodUid> {
        let first = (namespace.clone(), PodName::from(""), PodUid::from(""));
        self.names.range(first..).take_while(move |entry| entry.0 == *namespace).map(|(_, _, uid)| uid)
    }

    /// The UIDs of the pods with this address, in order.
    pub(super) fn by_ip(&self, ip: IpAddr) -> impl Iterator<Item = &PodUid> {
        self.ips
            .range((ip, PodUid::from(""))..)
            .take_while(move |(address, _)| *address == ip)
            .map(|(_, uid)| uid)
    }
}

fn name_entry(record: &Record) -> NameEntry {
    (record.namespace().clone(), record.name().clone(), record.uid().clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::testing::{PodSketch, record_of};

    #[test]
    fn pod_is_an_agent_while_it_has_the_label() {
        let plain = record_of(&PodSketch::new("a").source_pod(), 1);
        let agent = record_of(&PodSketch::new("a").label(VIEW_LABEL, "node").source_pod(), 2);
        let (mut index, mut old) = (Index::default(), None);
        for (new, agents) in [(&*agent, 1), (&plain, 0), (&plain, 0), (&agent, 1), (&agent, 1)] {
            index.replace(old.replace(new), new);
            assert_eq!(index.agents.len(), agents);
        }
        index.remove(&agent);
        assert!(index.agents.is_empty());
    }
}

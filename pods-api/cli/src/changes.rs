//! `get --watch`: prints pods or containers, then each change.

use std::collections::HashMap;
use std::error::Error as _;

use bytes::Bytes;
use pods_api_proto::v1alpha1::EventType;
use pods_api_wire::PodView;

use super::container_stream::ContainerFeed;
use super::containers::{ListedContainer, add_processes, containers};
use super::error::ClientError;
use super::output::{Printer, print_note};
use super::pods::{PodClient, ShownPod};

/// A change of the selected pods. `Deleted` also means that a pod still exists, but is no longer selected.
type PodEvent = (EventType, ShownPod);

/// The UID of the newest pod with each name, of those that have appeared since the sync. An edited static pod
/// is a new pod, and the old one ends later: its last lines would look like those of the new one.
#[derive(Default)]
struct NewestPods(HashMap<String, String>);

impl NewestPods {
    fn add(&mut self, pod: &PodView<'_>) {
        // A pod that was deleted by force can return after its successor has appeared.
        if pod.deletion_timestamp.is_none() {
            self.0.insert(Self::key(pod), pod.uid.to_string());
        }
    }

    /// Whether a newer pod has the name of this one.
    fn replaces(&self, pod: &PodView<'_>) -> bool {
        self.0.get(&Self::key(pod)).is_some_and(|newest| *newest != pod.uid)
    }

    fn key(pod: &PodView<'_>) -> String {
        format!("{}/{}", pod.namespace, pod.name)
    }
}

/// Prints pods and their changes, or `only_changes`, until the watch ends. A watch has no regular end, so
/// this always returns an error.
pub(super) async fn print_pod_changes(
    client: PodClient,
    mut printer: Printer,
    only_changes: bool,
) -> Result<(), ClientError> {
    let hides_replaced = !printer.prints_event_types();
    follow(
        client,
        hides_replaced,
        async |events, is_first| {
            if is_first && only_changes { Ok(()) } else { printer.events(&events) }
        },
    )
    .await
}

/// Prints containers and their changes until the watch ends, as [`print_pod_changes`] does for pods.
pub(super) async fn print_container_changes(
    client: PodClient,
    feed: &ContainerFeed,
    mut printer: Printer,
    only_changes: bool,
) -> Result<(), ClientError> {
    // By namespace, pod and name.
    let mut printed: HashMap<[String; 3], ListedContainer> = HashMap::new();
    let hides_replaced = !printer.prints_event_types();
    follow(client, hides_replaced, async |events, is_first| {
        let (deleted, current): (Vec<_>, Vec<_>) =
            events.into_iter().partition(|(kind, _)| *kind == EventType::Deleted);
        let list =
            |events: Vec<PodEvent>| containers(&events.into_iter().map(|(_, pod)| pod).collect::<Vec<_>>());
        let mut changes = Vec::new();
        for container in list(deleted)? {
            printed.remove(&container.key());
            changes.push((EventType::Deleted, container));
        }
        let mut current = list(current)?;
        add_processes(&mut current, feed).await;
        for container in current {
            let last = printed.insert(container.key(), container.clone());
            if last.as_ref().is_none_or(|last| *last != container && printer.shows_change(last, &container)) {
                let kind = if last.is_none() { EventType::Added } else { EventType::Modified };
                changes.push((kind, container));
            }
        }
        if is_first && only_changes { Ok(()) } else { printer.events(&changes) }
    })
    .await
}

/// Watches pods, and calls `print` with those of the initial sync and `true`, then with each change and
/// `false`. Can leave out the changes of pods that a newer one with the same name has replaced.
async fn follow(
    mut client: PodClient,
    hides_replaced: bool,
    mut print: impl AsyncFnMut(Vec<PodEvent>, bool) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut events = client.watch().await?;
    // The newest state of each selected pod, by UID. A DELETED event contains only the pod's identity.
    let mut selected = HashMap::<String, Bytes>::new();
    // The pods of the initial sync, printed together so that the columns fit all of them. `None` after the
    // sync.
    let mut initial = Some(Vec::new());
    let mut newest = NewestPods::default();
    loop {
        let event = match events.message().await {
            Ok(Some(event)) => event,
            Ok(None) => return Err(ClientError::WatchClosed),
            // Only a status that comes from the transport has a source.
            Err(status) if status.source().is_some() => return Err(ClientError::WatchBroken),
            Err(status) => return Err(ClientError::WatchEnded(Box::new(status))),
        };
        if event.r#type() == EventType::InitialSyncComplete {
            let mut initial = initial.take().unwrap_or_default();
            // The server sends the pods in UID order. Print them by namespace and name.
            initial.sort_by_cached_key(|(_, pod): &PodEvent| pod.row.cells()[..2].to_vec());
            let missing = client.missing(initial.iter().map(|(_, pod)| pod));
            print(initial, true).await?;
            for name in missing {
                print_note(&format!("no pod {name} yet; waiting for it"))?;
            }
            continue;
        }
        let view = PodView::parse(&event.pod)?;
        let uid = view.uid.to_string();
        let is_deleted = event.r#type() == EventType::Deleted;
        let is_selected = !is_deleted && client.selects(&event.pod)?;
        if is_selected && initial.is_none() && !selected.contains_key(&uid) {
            newest.add(&view);
        }
        let is_replaced = newest.replaces(&view);
        let change = if is_selected {
            let last = selected.insert(uid, event.pod.clone());
            let kind = if last.is_none() { EventType::Added } else { EventType::Modified };
            (kind, client.decode(event.pod)?)
        } else {
            // Skip a pod that was not selected before either.
            let Some(last) = selected.remove(&uid) else { continue };
            // As kubectl does, print a pod that is no longer selected a last time, with its new state.
            let pod = if is_deleted { client.decode(last)?.deleted() } else { client.decode(event.pod)? };
            (EventType::Deleted, pod)
        };
        match &mut initial {
            Some(initial) => initial.push(change),
            None if is_replaced && hides_replaced => {}
            None => print(vec![change], false).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_pod_that_returns_does_not_replace_its_successor() {
        let pod = |uid: &'static str| PodView { name: "web-0".into(), uid: uid.into(), ..PodView::default() };
        let mut newest = NewestPods::default();
        newest.add(&pod("old"));
        newest.add(&pod("new"));
        newest.add(&PodView { deletion_timestamp: Some(1), ..pod("old") });
        assert!(newest.replaces(&pod("old")) && !newest.replaces(&pod("new")));
    }
}

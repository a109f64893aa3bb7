//! Kills containerd while pods come and go. Watches lose no event, and no event is wrong.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::{ContainerdFixture, FOREVER, Watch};
use crate::harness::{TIMEOUT, cannot_run, eventually};
use crate::support::runtime::node::{ContainerOptions, IMAGE, Kubelet, SandboxOptions, missing};

/// The minimum number of pods that [`Churn`] creates and removes.
const MIN_CHURN: usize = 11;

fn count_lists(fixture: &ContainerdFixture) -> f64 {
    fixture.server.metric("pods_api_runtime_lists_total").unwrap()
}

#[test]
fn containerd_killed_under_load_loses_nothing() {
    if let Some(why) = missing() {
        return cannot_run(&why);
    }
    let mut fixture = ContainerdFixture::new();
    let mut steady = Vec::new();
    for number in 0..4 {
        let uid = format!("steady-{number}");
        let (_, container) = fixture.run_pod(&uid, "Always", FOREVER);
        steady.push((uid, container));
    }
    for (uid, container) in &steady {
        fixture.wait_for(uid, "Running a:running($a) r0 ready", &[("a", container)]);
    }
    let early_watches = [Watch::start(&fixture.server), Watch::start(&fixture.server)];
    let mut late_watches = Vec::new();
    let churn = Churn::start(&fixture);
    for round in 0..3 {
        let event_counts: Vec<_> = steady.iter().map(|(uid, _)| fixture.watch.history(uid).len()).collect();
        // One pod ends while containerd is away, one ends just before, and one starts just before.
        let (ends_while_away, ends_before, starts_before) = (
            format!("ends-while-away-{round}"),
            format!("ends-before-{round}"),
            format!("starts-before-{round}"),
        );
        // The container ends when the test writes to its message file, which works without containerd.
        let script = ["/bin/sh", "-c", "while [ ! -s /dev/termination-log ]; do sleep 0.05; done; exit 9"];
        let (sandbox, away_container) = fixture.run_pod(&ends_while_away, "Never", &script);
        let message_file =
            fixture.node.kubelet().message_file(&sandbox, &ContainerOptions::new("a", &script));
        let (_, ended_container) = fixture.run_pod(&ends_before, "Never", &["/bin/sh", "-c", "exit 5"]);
        let (_, started_container) = fixture.run_pod(&starts_before, "Always", FOREVER);
        fixture.node.kill_containerd();
        eventually("pods-api to notice that containerd is away", TIMEOUT, || {
            fixture.server.http("/readyz?verbose").1.contains("no runtime answers").then_some(())
        });
        late_watches.push(Watch::start(&fixture.server));
        std::fs::write(message_file, "die").unwrap();
        // The container ends within this time. Meanwhile, the other pods must not change.
        let until = Instant::now() + Duration::from_secs(2);
        while Instant::now() < until {
            for (uid, container) in &steady {
                assert_eq!(fixture.served_status(uid), format!("Running a:running({container}) r0 ready"));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        fixture.node.start_containerd();
        for container in [&away_container, &ended_container] {
            eventually("containerd to report the exit", TIMEOUT, || {
                fixture.node.kubelet().exit_of(container).unwrap()
            });
        }
        // One list can be in progress now, and two more are enough.
        let earlier_lists = count_lists(&fixture);
        // containerd sometimes loses the exit code of a container that ends while containerd is away.
        // pods-api shows what containerd reports.
        for (uid, container, expected_code) in
            [(&ends_while_away, &away_container, 9), (&ends_before, &ended_container, 5)]
        {
            let (code, reason) = fixture.node.kubelet().exit_of(container).unwrap().unwrap();
            assert!(
                (code, &*reason) == (expected_code, "Error") || (code, &*reason) == (255, "Unknown"),
                "{code}/{reason}"
            );
            fixture.wait_for(uid, &format!("Failed a:{code}/{reason}($a) r0"), &[("a", container)]);
        }
        fixture.wait_for(&starts_before, "Running a:running($a) r0 ready", &[("a", &started_container)]);
        let lists = count_lists(&fixture) - earlier_lists;
        assert!(lists <= 3.0, "correct only after {lists} lists");
        for ((uid, container), count) in steady.iter().zip(event_counts) {
            assert_eq!(fixture.served_status(uid), format!("Running a:running({container}) r0 ready"));
            assert_eq!(fixture.watch.history(uid).len(), count, "{uid}: {:?}", fixture.watch.history(uid));
        }
    }
    let made = churn.stop();
    assert!(made.len() >= MIN_CHURN, "{} pods were made and removed", made.len());
    for uid in &made {
        fixture.watch.wait_for(uid, |text| text == "deleted");
        let history = fixture.watch.history(uid);
        let steps: Vec<_> = history.iter().map(|text| Step::of(text)).collect();
        assert!(steps.is_sorted() && steps.first() == Some(&Step::Waits), "{uid}: {history:#?}");
        assert_eq!(history.iter().filter(|text| *text == "deleted").count(), 1, "{uid}: {history:#?}");
    }
    for (uid, watch) in made.iter().flat_map(|uid| early_watches.iter().map(move |watch| (uid, watch))) {
        watch.wait_for(uid, |text| text == "deleted");
        assert_eq!(watch.history(uid), fixture.watch.history(uid), "{uid}: all watches see the same");
    }
    // A watch that was opened while containerd was away has the same events from then on. Its events can
    // arrive later.
    for (uid, watch) in made.iter().flat_map(|uid| late_watches.iter().map(move |watch| (uid, watch))) {
        if watch.history(uid).is_empty() {
            continue;
        }
        watch.wait_for(uid, |text| text == "deleted");
        let (history, all) = (watch.history(uid), fixture.watch.history(uid));
        assert!(all.ends_with(&history), "{uid}: {history:#?} of {all:#?}");
    }
    eprintln!("{} pods were made and removed meanwhile", made.len());
}

/// The steps of a pod's life, in order. A pod never returns to an earlier step.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Waits,
    Runs,
    /// The container has ended, or is no longer ready.
    Ended,
    Deleted,
}

impl Step {
    fn of(text: &str) -> Self {
        match text {
            "deleted" => Self::Deleted,
            _ if text.contains("waiting(ContainerCreating)") => Self::Waits,
            _ if text.contains("a:running(") && text.ends_with(" ready") => Self::Runs,
            _ => Self::Ended,
        }
    }
}

/// Creates and removes pods, one after the other, on another thread. While containerd is away, the thread
/// waits to remove the pod.
struct Churn {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<String>>,
}

impl Churn {
    fn start(fixture: &ContainerdFixture) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (is_stopped, manifests, watch) =
            (stop.clone(), fixture.server.manifests(), fixture.watch.clone());
        let connect = fixture.node.connector();
        let thread = std::thread::spawn(move || {
            let mut kubelet = None;
            let mut made = Vec::new();
            while !is_stopped.load(Ordering::Relaxed) || made.len() < MIN_CHURN {
                let uid = format!("churn-{}", made.len());
                let manifest = manifests.join(format!("{uid}.yaml"));
                run_pod(&mut kubelet, &uid, &manifest, &watch);
                remove_pod(&mut kubelet, &connect, &uid, &watch);
                made.push(uid);
            }
            made
        });
        Self { stop, thread }
    }

    /// Waits for the minimum number of pods, and stops the thread. Returns the UIDs of its pods.
    fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// Writes the manifest of a pod, runs the pod if `kubelet` is connected, and removes the manifest.
fn run_pod(kubelet: &mut Option<Kubelet>, uid: &str, manifest: &Path, watch: &Watch) {
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {uid}, uid: {uid}}}\n\
         spec: {{hostNetwork: true, containers: [{{name: a, image: '{IMAGE}'}}]}}\n"
    );
    let temporary = manifest.with_file_name(".churn.new");
    std::fs::write(&temporary, text).unwrap();
    std::fs::rename(temporary, manifest).unwrap();
    watch.wait_for(uid, |_| true);
    let mut make = || {
        let kubelet = kubelet.as_mut()?;
        let options = SandboxOptions { is_host_network: true, ..SandboxOptions::default() };
        let sandbox = kubelet.run_sandbox(uid, uid, 0, options).ok()?;
        let container = kubelet.create_container(&sandbox, &ContainerOptions::new("a", FOREVER)).ok()?;
        kubelet.start_container(&container).ok()
    };
    if make().is_none() {
        *kubelet = None;
    }
    // While the pod has a manifest, it must not be shown as deleted, nor its running container as stopped.
    let history = watch.history(uid);
    let runs = history.iter().position(|text| Step::of(text) == Step::Runs);
    let after = runs.map_or(&[][..], |runs| &history[runs..]);
    assert!(after.iter().all(|text| Step::of(text) == Step::Runs), "{uid}: {history:#?}");
    assert!(!history.contains(&"deleted".to_owned()), "{uid}: {history:#?}");
    std::fs::remove_file(manifest).unwrap();
}

/// Removes a pod from containerd. Waits until containerd runs.
fn remove_pod(
    kubelet: &mut Option<Kubelet>,
    connect: &impl Fn() -> Option<Kubelet>,
    uid: &str,
    watch: &Watch,
) {
    let mut has_tried = false;
    eventually(&format!("{uid} to be removed"), 2 * TIMEOUT, || {
        if kubelet.is_none() {
            *kubelet = connect();
        }
        let connection = kubelet.as_mut()?;
        let sandboxes = connection.sandboxes_of(uid).ok();
        let history = watch.history(uid);
        // Nothing has stopped the container yet, so the pod must still be shown.
        if !has_tried && history.iter().any(|text| Step::of(text) == Step::Runs) {
            assert!(!history.contains(&"deleted".to_owned()), "{uid} still runs: {history:#?}");
        }
        has_tried = true;
        let is_removed = sandboxes.is_some_and(|sandboxes| {
            sandboxes.iter().all(|sandbox| connection.remove_sandbox(sandbox).is_ok())
        });
        if !is_removed {
            *kubelet = None;
        }
        is_removed.then_some(())
    });
}

//! Pods and namespaces come and go while the shipper is killed again and again. Then the server is paused,
//! and its connection to the API server goes silent. Each line names its own pod, container and tenant, so it
//! shows whether its attributes are right.
//!
//! The processor starts and ends with the shipper, and enriches each line as soon as the shipper has printed
//! it. The test prints the counts of both, up to the last kill. To see them, run
//! `cargo xtask test -- shipper::churn --no-capture`.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{ChildStdout, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use pods_api_testnode::{Clients, NODE_NAME, Options, TEST_IMAGE, TestNode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Attributes, Processor, apply, shell};
use crate::cluster::agent::KUBECTL_TIMEOUT;
use crate::cluster::served::TIMEOUT;
use crate::cluster::start;
use crate::harness::{BINARY, ChildGuard, eventually};

const AWAY: Duration = Duration::from_secs(20);
const KILLS: usize = 3;
/// The kubelet can remove the logs of a deleted namespace before the shipper is back. If that has happened
/// each time, the test goes on.
const MOST_KILLS: usize = 8;
const LINES: usize = 10_000;

const ENV: &str = "[{name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]";
/// Defines `say CONTAINER COUNT`.
const SAY: &str = "say() { read now _ </proc/uptime; \
    for i in $(seq $2); do echo NAMESPACE $HOSTNAME $POD_UID $1 TENANT $now $i; done; }";
/// The attributes that the first words of a line name.
const NAMED: [&str; 5] = ["k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.container.name", TENANT];
const TENANT: &str = "k8s.namespace.label.tenant";
const CONTAINER_ID: &str = "container.id";
const ERROR: &str = "shipper.error";

/// A line that the shipper has printed. After a restart, it prints those that are still on disk again.
struct Line {
    /// How often the shipper had been killed.
    kills: usize,
    path: String,
    text: String,
    by_shipper: Attributes,
    by_processor: Attributes,
}

#[derive(Default)]
struct Printed {
    lines: Vec<Line>,
    /// The container ID of each log, as the kubelet's links name it.
    ids: HashMap<String, String>,
}

/// The numbers of lines.
#[derive(Debug, Default)]
struct Counts {
    wrong_attribute: usize,
    no_pod: usize,
    no_tenant: usize,
    no_container_id: usize,
}

#[test]
fn each_line_has_its_own_pod_and_tenant_while_shipper_and_server_fail_and_namespaces_are_made_again() {
    let Some(programs) = Clients::Shipper.find() else { return };
    let Some(node) = start(Options::default()) else { return };
    // The kubelet's credentials may not read namespaces.
    let mut server = node.command(BINARY).unwrap();
    server.args(["serve", "--kubeconfig=/etc/kubernetes/admin.conf", "--node-name", NODE_NAME, "--log=warn"]);
    let server = ChildGuard(server.spawn().unwrap());
    let printed = Mutex::new(Printed::default());
    let lines = || printed.lock().unwrap();

    let mut kills = 0;
    loop {
        let shop = format!("shop-{kills}");
        let away = Instant::now();
        make_namespace(&node, "shop", &shop);
        if kills > 0 {
            thread::sleep(AWAY.saturating_sub(away.elapsed()));
        }

        let is_done = with_shipper(&node, &programs, kills, &printed, || {
            let wait_for_pods = |tenant: &str, container: &str, count: usize| {
                eventually(&format!("lines of {count} pods with {container} of {tenant}"), TIMEOUT, || {
                    (lines().pods_of(tenant, container) >= count).then_some(())
                });
            };
            wait_for_pods(&shop, "database", 1);
            shell(&node, "kubectl delete pod --namespace shop database-0 --wait=false");
            let lab = format!("lab-{kills}");
            make_namespace(&node, "lab", &lab);
            for (container, count) in [("report", 2), ("crash", 1), ("backup", 1)] {
                wait_for_pods(&shop, container, count);
                wait_for_pods(&lab, container, count);
            }
            wait_for_pods(&shop, "database", 2);

            let is_done = kills >= KILLS && lines().of_namespaces_deleted_while_away() > 0;
            if is_done {
                eventually("enough lines", TIMEOUT, || (lines().distinct() >= LINES).then_some(()));
            }
            is_done
        });
        if is_done {
            break;
        }
        assert!(kills < MOST_KILLS, "the shipper has found no log of a deleted namespace");
        kills += 1;
    }
    check_restarts(&lines());

    // Each shipper also reads the logs that the fault before it has left.
    let server = Pid::from_child(&server.0);
    with_shipper(&node, &programs, kills + 1, &printed, || pause_server(&node, server, &printed));
    with_shipper(&node, &programs, kills + 2, &printed, || silence_server(&node, server, &printed));
    let printed = lines();
    eprintln!("with the faults of the server: {:?}", printed.count(|line| &line.by_shipper));
    for line in &printed.lines {
        let Line { path, text, by_shipper, .. } = line;
        let is_complete = has_pod(by_shipper) && by_shipper.contains_key(TENANT);
        let is_explained = is_complete || by_shipper.contains_key(ERROR);
        assert!(!printed.is_wrong(line, by_shipper) && is_explained, "{path}: {text}: {by_shipper:#?}");
    }
}

/// Prints the counts of a run in which only the shipper has failed, and checks its lines.
fn check_restarts(printed: &Printed) {
    let ours = printed.count(|line| &line.by_shipper);
    eprintln!(
        "{} lines, of which {} differ, and {} are of namespaces that were deleted while the shipper was away\n\
         the shipper: {ours:?}\nthe processor: {:?}",
        printed.lines.len(),
        printed.distinct(),
        printed.of_namespaces_deleted_while_away(),
        printed.count(|line| &line.by_processor),
    );
    for line in &printed.lines {
        let Line { path, text, by_shipper, .. } = line;
        assert!(
            !printed.is_wrong(line, by_shipper) && has_pod(by_shipper),
            "{path}: {text}: {by_shipper:#?}"
        );
    }
    // A shipper that emitted neither would have no wrong one.
    let half = printed.lines.len() / 2;
    assert!(ours.no_tenant < half && ours.no_container_id < half && !printed.ids.is_empty(), "{ours:?}");
}

/// Pauses the server during the whole life of one tenant's pods, and until the next tenant has the name.
/// Afterwards, its watches deliver both tenants in any order.
fn pause_server(node: &TestNode, server: Pid, printed: &Mutex<Printed>) {
    wait_for_tenant(printed, None);
    kill_process(server, Signal::STOP).unwrap();
    make_namespace(node, "lab", "paused-first");
    shell(
        node,
        &format!("kubectl wait --namespace lab --for=condition=Complete job/report {KUBECTL_TIMEOUT}"),
    );
    make_namespace(node, "lab", "paused-second");
    kill_process(server, Signal::CONT).unwrap();

    eventually("a line of the first tenant", TIMEOUT, || {
        (printed.lock().unwrap().pods_of("paused-first", "report") > 0).then_some(())
    });
    wait_for_tenant(printed, Some("paused-second"));
}

/// Drops all that the API server sends on the server's open connections, and gives a name to another tenant.
/// Until the server has reconnected, only the kubelet reports the new pods.
fn silence_server(node: &TestNode, server: Pid, printed: &Mutex<Printed>) {
    wait_for_tenant(printed, None);
    let connections = shell(node, "ss --no-header --tcp --numeric --processes 'dport = :443'");
    let owner = format!("pid={},", server.as_raw_pid());
    let own: Vec<_> = connections.lines().filter(|connection| connection.contains(&owner)).collect();
    assert!(!own.is_empty(), "the server has none of these connections:\n{connections}");
    for connection in own {
        let local_address = connection.split_whitespace().nth(3).unwrap();
        let (_, port) = local_address.rsplit_once(':').unwrap();
        shell(node, &format!("iptables -I INPUT -p tcp --sport 443 --dport {port} -j DROP"));
    }

    make_namespace(node, "lab", "silent");
    wait_for_tenant(printed, Some("silent"));
}

/// Waits until the shipper prints a further line with this tenant as an attribute, or with any tenant.
#[track_caller]
fn wait_for_tenant(printed: &Mutex<Printed>, tenant: Option<&str>) {
    let start = printed.lock().unwrap().lines.len();
    eventually(&format!("a line with the tenant {tenant:?}"), TIMEOUT, || {
        let printed = printed.lock().unwrap();
        let mut tenants = printed.lines[start..].iter().filter_map(|line| line.by_shipper.get(TENANT));
        tenants.any(|actual| tenant.is_none_or(|tenant| actual == tenant)).then_some(())
    });
}

/// Deletes a namespace if it exists, and makes it for a tenant, with its workloads.
fn make_namespace(node: &TestNode, name: &str, tenant: &str) {
    shell(node, &format!("kubectl delete namespace {name} --ignore-not-found {KUBECTL_TIMEOUT}"));
    let objects = include_str!("churn.yaml").replace("SAY", SAY).replace("ENV", ENV);
    apply(node, &objects.replace("IMAGE", TEST_IMAGE).replace("NAMESPACE", name).replace("TENANT", tenant));
}

/// Runs the shipper and the processor during some steps, and then kills them.
fn with_shipper<T>(
    node: &TestNode,
    programs: &Path,
    kills: usize,
    printed: &Mutex<Printed>,
    steps: impl FnOnce() -> T,
) -> T {
    let mut processor = Processor::start(node);
    // It answers after its sync.
    processor.attributes("/var/log/pods/a_b_c/d/0.log");
    thread::scope(|scope| {
        let mut command = node.command(programs.join("shipper")).unwrap();
        let mut shipper = ChildGuard(command.stdout(Stdio::piped()).spawn().unwrap());
        let output = shipper.0.stdout.take().unwrap();
        scope.spawn(move || read_lines(node, output, processor, kills, printed));
        steps()
    })
}

fn read_lines(
    node: &TestNode,
    output: ChildStdout,
    mut processor: Processor,
    kills: usize,
    printed: &Mutex<Printed>,
) {
    // The shipper writes each record at once, and it is shorter than the kernel's limit for that.
    for record in BufReader::new(output).lines() {
        let record: Value = serde_json::from_str(&record.unwrap()).unwrap();
        let [path, text] = ["log.file.path", "msg"].map(|key| record[key].as_str().unwrap().to_owned());
        let by_shipper = record["resource"].as_object().unwrap().clone();
        let by_processor = processor.attributes(&path);

        let mut printed = printed.lock().unwrap();
        if !printed.ids.contains_key(&path) {
            printed.ids.extend(container_ids(node));
        }
        printed.lines.push(Line { kills, path, text, by_shipper, by_processor });
    }
}

/// Returns the path and the container ID of each log that has a link.
fn container_ids(node: &TestNode) -> impl Iterator<Item = (String, String)> {
    fs::read_dir(node.path("/var/log/containers")).unwrap().filter_map(|link| {
        let link = link.ok()?.path();
        let (_, id) = link.file_stem()?.to_str()?.rsplit_once('-')?;
        Some((fs::read_link(&link).ok()?.to_str()?.to_owned(), id.to_owned()))
    })
}

/// The processor has the name and the UID of each pod from the path, but not its start time.
fn has_pod(attributes: &Attributes) -> bool {
    attributes.contains_key("k8s.pod.start_time")
}

impl Line {
    /// The value that the line itself gives to an attribute of [`NAMED`].
    fn names(&self, key: &str) -> &str {
        let (_, word) = NAMED.iter().zip(self.text.split(' ')).find(|(named, _)| **named == key).unwrap();
        word
    }
}

impl Printed {
    fn distinct(&self) -> usize {
        self.lines.iter().map(|line| &line.text).collect::<HashSet<_>>().len()
    }

    /// The number of pods of a tenant in which this container has written a line.
    fn pods_of(&self, tenant: &str, container: &str) -> usize {
        let marker = format!(" {container} {tenant} ");
        let lines = self.lines.iter().filter(|line| line.text.contains(&marker));
        lines.map(|line| line.names("k8s.pod.uid")).collect::<HashSet<_>>().len()
    }

    fn of_namespaces_deleted_while_away(&self) -> usize {
        let is_of_last_shop = |line: &&Line| line.names(TENANT) == format!("shop-{}", line.kills - 1);
        self.lines.iter().filter(|line| line.kills > 0).filter(is_of_last_shop).count()
    }

    fn is_wrong(&self, line: &Line, attributes: &Attributes) -> bool {
        let id = self.ids.get(&line.path).map(|id| (CONTAINER_ID, id.as_str()));
        let mut expected = NAMED.into_iter().map(|key| (key, line.names(key))).chain(id);
        expected.any(|(key, value)| attributes.get(key).is_some_and(|actual| actual != value))
    }

    fn count(&self, attributes_of: fn(&Line) -> &Attributes) -> Counts {
        let mut counts = Counts::default();
        for line in &self.lines {
            let attributes = attributes_of(line);
            counts.wrong_attribute += usize::from(self.is_wrong(line, attributes));
            counts.no_pod += usize::from(!has_pod(attributes));
            counts.no_tenant += usize::from(!attributes.contains_key(TENANT));
            counts.no_container_id += usize::from(!attributes.contains_key(CONTAINER_ID));
        }
        counts
    }
}

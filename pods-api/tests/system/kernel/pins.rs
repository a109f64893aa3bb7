//! Tests of the pinned programs and maps, while a server runs and after its end.

use std::fs;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use aya::Pod;
use aya::maps::{HashMap, Map, MapData};

use super::can_load;
use super::pod::{CONTAINER_ID, POD_UID, PodCgroups};
use crate::harness::{Server, Setup, TIMEOUT, cannot_run, eventually, succeed};

const MAPS: [&str; 13] = [
    "pods_cgroups",
    "pods_cgroups16k",
    "pods_counters",
    "pods_created",
    "pods_ended",
    "pods_events",
    "pods_firsts",
    "pods_outside",
    "pods_population",
    "pods_processes",
    "pods_scratch",
    "pods_tracked",
    "pods_unsent",
];
const PROGRAMS: [&str; 9] = [
    "pods_attach",
    "pods_exec",
    "pods_exit",
    "pods_fork",
    "pods_mkdir",
    "pods_oom",
    "pods_peer",
    "pods_populated",
    "pods_rmdir",
];

/// A mount namespace with a new bpf file system, which several servers can share. Its pins are removed with
/// it.
pub(crate) struct MountNamespace(std::process::Child);

impl MountNamespace {
    pub(crate) fn new() -> Self {
        let script = "mount -t bpf bpf /sys/fs/bpf && echo ready && read line";
        let mut child = Command::new("unshare")
            .args(["--mount", "--propagation", "private", "sh", "-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut ready = String::new();
        let output = child.stdout.as_mut().unwrap();
        std::io::BufRead::read_line(&mut std::io::BufReader::new(output), &mut ready).unwrap();
        assert_eq!(ready, "ready\n");
        Self(child)
    }

    /// The directory with the pins, as a path outside of the namespace.
    pub(super) fn pins(&self) -> PathBuf {
        format!("/proc/{}/root/sys/fs/bpf/pods-api", self.0.id()).into()
    }

    fn pinned(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.pins()) else { return Vec::new() };
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    /// Opens a pinned hash map.
    pub(super) fn map<K: Pod, V: Pod>(&self, name: &str) -> HashMap<MapData, K, V> {
        HashMap::try_from(Map::HashMap(MapData::from_pin(self.pins().join(name)).unwrap())).unwrap()
    }

    pub(super) fn ended(&self) -> aya::maps::Array<MapData, pods_api_common::EndedProcess> {
        Map::Array(MapData::from_pin(self.pins().join("pods_ended")).unwrap()).try_into().unwrap()
    }

    /// Starts a server in the namespace.
    fn server(&self) -> Server {
        self.setup().start()
    }

    /// Prepares a server that runs in the namespace.
    pub(crate) fn setup(&self) -> Setup {
        Setup::new().within(&["nsenter", &self.namespace(), "--"]).argument("--ebpf=require")
    }

    /// Runs a program in the namespace. Returns what it prints.
    fn run(&self, program: &str, arguments: &[&str]) -> String {
        succeed(Command::new("nsenter").args([&self.namespace(), "--", program]).args(arguments))
    }

    /// The argument of `nsenter` that selects the namespace.
    pub(super) fn namespace(&self) -> String {
        format!("--mount=/proc/{}/ns/mnt", self.0.id())
    }
}

impl Drop for MountNamespace {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

/// A field with a text, as bpftool prints it.
fn field(name: &str, text: &str) -> String {
    format!("\"{name}\": \"{text}\"")
}

fn all_names() -> Vec<String> {
    let mut names: Vec<_> = MAPS
        .iter()
        .chain(&PROGRAMS)
        .chain(&["pods_cgroups4k", "spare"])
        .map(|name| (*name).to_owned())
        .collect();
    names.sort();
    names
}

#[test]
fn only_the_shared_maps_stay_pinned_when_the_server_stops() {
    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    let mut server = mounts.server();
    assert_eq!(mounts.pinned(), all_names(), "programs and maps are pinned, attachments are not");
    // The server waits for this client after it has removed its socket. The next server can start by then.
    let _client = UnixStream::connect(server.socket()).unwrap();
    server.terminate();
    eventually("the socket to be free", TIMEOUT, || (!server.socket().exists()).then_some(()));
    let shared = ["pods_cgroups", "pods_cgroups16k", "pods_cgroups4k"];
    assert_eq!(mounts.pinned(), shared);
    assert!(server.wait().success());
    assert_eq!(mounts.pinned(), shared);
}

#[test]
fn second_server_runs_without_pins() {
    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    let first = mounts.server();
    let mut second = mounts.server();
    let (_, report) = second.http("/readyz?verbose");
    let texts = ["ebpf degraded", "not pinned: another pods-api uses /sys/fs/bpf/pods-api"];
    assert!(texts.iter().all(|text| report.contains(text)), "{report}");
    assert!(second.stop().success());
    assert_eq!(mounts.pinned(), all_names(), "the pins of the first server stay");
    let (_, report) = first.http("/readyz?verbose");
    assert!(report.contains("[+]ebpf ok: attached") && !report.contains("not pinned"), "{report}");
}

#[test]
fn pins_of_a_killed_server_are_replaced() {
    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    drop(mounts.server());
    assert_eq!(mounts.pinned(), all_names(), "a killed server leaves its pins");
    let mut server = mounts.server();
    let (_, report) = server.http("/readyz?verbose");
    assert!(!report.contains("not pinned"), "{report}");
    assert!(server.stop().success());
}

#[test]
fn bpftool_shows_the_pod_of_a_cgroup() {
    if !can_load() {
        return;
    }
    let Some(bpftool) =
        ["/usr/sbin/bpftool", "/usr/bin/bpftool"].into_iter().find(|path| fs::exists(path).unwrap())
    else {
        // The virtual machines of `cargo xtask vm` do not contain bpftool.
        if !fs::exists("/etc/debian_version").unwrap() {
            return;
        }
        return cannot_run("no bpftool");
    };
    let mounts = MountNamespace::new();
    let server = mounts.server();
    let cgroups = PodCgroups::new();
    let mut child = cgroups.shell("read line");
    let container = field("container_id", CONTAINER_ID);
    let dump = ["map", "dump", "pinned", "/sys/fs/bpf/pods-api/pods_cgroups"];
    eventually("the container to be in the map", TIMEOUT, || {
        mounts.run(bpftool, &dump).contains(&container).then_some(())
    });
    let text = mounts.run(bpftool, &dump);
    assert!(text.contains(&field("pod_uid", POD_UID)), "{text}");
    assert!(text.contains("\"version\": 1"), "{text}");
    let list = mounts.run(bpftool, &["prog", "list"]);
    assert!(PROGRAMS.iter().all(|name| list.contains(name)), "{list}");
    let list = mounts.run(bpftool, &["map", "list"]);
    assert!(MAPS.iter().all(|name| list.contains(name)), "{list}");
    drop(child.stdin.take());
    child.wait().unwrap();
    cgroups.remove();
    eventually("the entry to be removed with its cgroup", TIMEOUT, || {
        (!mounts.run(bpftool, &dump).contains(&container)).then_some(())
    });
    drop(server);
}

#[test]
fn documented_reader_finds_pods_also_after_a_restart() {
    use pods_api_common::{CgroupEntry, FLAG_CONTAINER};

    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    let mut server = mounts.server();
    let pinned = MapData::from_pin(mounts.pins().join("pods_cgroups")).unwrap();
    let map: HashMap<_, u64, CgroupEntry> = HashMap::try_from(Map::HashMap(pinned)).unwrap();
    let cgroups = PodCgroups::new();
    let id = super::pod::id(cgroups.container()).0;
    let entry = eventually("the container to be in the map", TIMEOUT, || map.get(&id, 0).ok());
    let expected = CgroupEntry::new(POD_UID, Some(CONTAINER_ID), None).unwrap();
    assert_eq!((entry, entry.flags), (expected, FLAG_CONTAINER));

    // A reader keeps the map over a restart of the server, which removes the entries of cgroups that are
    // gone.
    server.stop();
    map.get(&id, 0).expect("the entries stay while no server runs");
    cgroups.remove();
    server.restart();
    eventually("the entry to be removed", TIMEOUT, || map.get(&id, 0).is_err().then_some(()));
    let cgroups = PodCgroups::new();
    let id = super::pod::id(cgroups.container()).0;
    eventually("a new container to be in the map", TIMEOUT, || map.get(&id, 0).ok());
}

#[test]
fn reader_of_the_map_notices_no_handover() {
    use pods_api_common::CgroupEntry;

    if !can_load() {
        return;
    }
    let (mounts, state) = (MountNamespace::new(), tempfile::tempdir().unwrap());
    let mut old = mounts.setup().argument(&format!("--state-dir={}", state.path().display())).start();
    let map = mounts.map::<u64, CgroupEntry>("pods_cgroups");
    let cgroups = PodCgroups::new();
    let id = super::pod::id(cgroups.container()).0;
    eventually("the container to be in the map", TIMEOUT, || map.get(&id, 0).ok());

    let killed = old.beside(&["--manifests=/dev/null"]);
    killed.wait_for_log("not taking over yet");
    drop(killed);
    let new = old.beside(&[]);
    let directories = || fs::read_dir(mounts.pins().parent().unwrap()).unwrap().flatten();
    eventually("the new server to have moved its pins", 3 * TIMEOUT, || {
        map.get(&id, 0).expect("the entry stays");
        let is_waiting = directories().any(|entry| entry.file_name().to_string_lossy().contains("-next-"));
        (old.log().contains("idle until a stop signal") && !is_waiting).then_some(())
    });
    assert!(old.stop().success());
    assert_eq!(mounts.pinned(), all_names());
    assert!(!new.http("/readyz?verbose").1.contains("not pinned"));
    cgroups.remove();
    let cgroups = PodCgroups::new();
    let id = super::pod::id(cgroups.container()).0;
    eventually("the new server to write the same map", TIMEOUT, || map.get(&id, 0).ok());
}

#[test]
fn full_map_of_a_release_is_replaced_by_a_larger_one_and_stays_current() {
    use pods_api_common::CgroupEntry;

    if !can_load() {
        return;
    }
    let mounts = MountNamespace::new();
    let mut server = mounts.server();
    server.stop();
    // This leaves the pins of the first format, which has only `pods_cgroups`.
    for name in ["pods_cgroups4k", "pods_cgroups16k"] {
        fs::remove_file(mounts.pins().join(name)).unwrap();
    }
    let open = || mounts.map::<u64, CgroupEntry>("pods_cgroups");
    let size =
        || MapData::from_pin(mounts.pins().join("pods_cgroups")).unwrap().info().unwrap().max_entries();
    let wait_for = |map: &HashMap<MapData, u64, CgroupEntry>, cgroup: &std::path::Path| {
        eventually("the entry", TIMEOUT, || map.get(&super::pod::id(cgroup).0, 0).ok())
    };
    let (mut old, first) = (open(), PodCgroups::new());
    let start = || mounts.setup().argument(&format!("--cgroup-root={}", first.path_of(first.top()))).start();
    let mut server = start();
    let entry = wait_for(&old, first.container());
    assert_eq!(size(), 4096, "libbpf refuses another size than the reader has declared");

    assert!((1 << 40..1 << 41).any(|id| old.insert(id, entry, 0).is_err()));
    let second = first.pod().join("second");
    fs::create_dir(&second).unwrap();
    eventually("the larger map", TIMEOUT, || (size() == 16_384).then_some(()));
    let new = open();
    wait_for(&new, first.container());
    wait_for(&new, &second);
    server.wait_for_report("miss 1 cgroups");
    fs::remove_dir(first.container()).unwrap();
    wait_for(&old, &second);

    server.stop();
    let _server = start();
    fs::create_dir(first.container()).unwrap();
    for map in [&old, &new, &open()] {
        wait_for(map, first.container());
    }
    assert_eq!(size(), 16_384);
}

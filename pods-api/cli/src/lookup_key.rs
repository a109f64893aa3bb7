//! The argument that names the pod of a lookup.

use std::fs;
use std::net::{AddrParseError, IpAddr, SocketAddr};

use clap::Args;
use pods_api_client::LogPath;
use pods_api_core::cgroup::path::is_uid;
use pods_api_proto::podsapi::v1::NamespacedName;
use pods_api_proto::podsapi::v1::lookup_request::Key;

use super::completion::{pod, pod_or_path};
use super::linux_namespace::LinuxNamespace;
use super::selection::NamedPod;

/// The number of characters of a container ID that Docker prints. crictl prints one more.
pub(super) const SHORTEST_ID: usize = 12;

/// The shortest word that is tried as the start of a container ID. Shorter names would often match by chance.
const SHORTEST_PREFIX: usize = 4;

/// The highest process ID on Linux.
pub(super) const MAX_PID: i32 = 1 << 22;

/// The number of characters of a complete container ID.
pub(super) const ID_CHARS: usize = 64;

/// What precedes the ID of a container in the output of `get containers -o name`.
const CONTAINER: &str = "container/";

/// What precedes the cgroup of the victim in the kernel's message about an OOM kill.
pub(super) const OOM_VICTIM: &str = "task_memcg=";

/// What precedes the path of a cgroup in a message that the kernel writes before an OOM kill.
const STATISTICS: &str = "Memory cgroup stats for ";

/// The flags with which a lookup can name somebody else. `annotate` has them, too.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct KeyParameters {
    /// If no pod has an IP, name the pod that has released it within the last minute
    #[arg(long)]
    pub(super) former_owner: bool,
    /// Process IDs are those of the node, although this pod has no hostPID. That holds for IDs from eBPF
    #[arg(long)]
    pub(super) node_pid: bool,
}

/// The key of the lookup: exactly one of these.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(super) struct KeyArguments {
    /// A name, UID or IP of the pod, the ID of a process or container in it, a namespace as `mnt:[INODE]`,
    /// `net:[INODE]` or `pid:[INODE]`, the path of its network namespace or of one of its logs or volumes, or
    /// what --cgroup takes. NAMESPACE/NAME works, too
    #[arg(value_name = "POD", add = pod_or_path(), value_parser = parse_word)]
    pod: Option<String>,
    /// The pod's UID
    #[arg(long, value_name = "UID")]
    uid: Option<String>,
    /// The pod's name, with or without a namespace
    #[arg(long, value_name = "[NAMESPACE/]NAME", add = pod())]
    name: Option<String>,
    /// One of the pod's IP addresses
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    ip: Option<IpAddr>,
    /// A container or sandbox ID, complete or a unique prefix of it, with or without containerd://
    #[arg(long, value_name = "ID")]
    container: Option<String>,
    /// A process in the PID namespace of the server
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
    pid: Option<i32>,
    /// A cgroup path below the cgroup mount, /proc/PID/cgroup or its content, or the kernel's message about
    /// an OOM kill
    #[arg(long, value_name = "PATH", value_parser = parse_cgroup)]
    cgroup: Option<String>,
    /// The ID of a cgroup v2, as bpf_get_current_cgroup_id returns it and `stat -c %i` prints it for the
    /// directory
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    cgroup_id: Option<u64>,
}

impl KeyArguments {
    /// The word whose kind is not given.
    pub(super) fn word(&self) -> Option<&str> {
        self.pod.as_deref()
    }

    /// Returns the key of the request. `namespace` is that of a name without one. If it is empty, the server
    /// uses `default`.
    pub(super) fn key(self, namespace: &str) -> Option<Key> {
        let pod = |pod: NamedPod| match pod {
            NamedPod::Uid(uid) => Key::PodUid(uid),
            NamedPod::Name { namespace: own, name } => {
                Key::Name(NamespacedName { namespace: own.unwrap_or_else(|| namespace.to_owned()), name })
            }
        };
        let keys = [
            self.pod.map(|word| {
                // Only a name has a namespace.
                let key = if namespace.is_empty() || is_cgroup(&word) { key_of(&word) } else { None };
                key.unwrap_or_else(|| pod(NamedPod::parse(&word)))
            }),
            self.uid.map(Key::PodUid),
            self.name.map(|name| pod(NamedPod::parse_name(&name))),
            self.ip.map(|ip| Key::PodIp(ip.to_string())),
            self.container.map(|text| container(&text)),
            self.pid.map(Key::Pid),
            self.cgroup.map(Key::CgroupPath),
            self.cgroup_id.map(Key::CgroupId),
        ];
        keys.into_iter().flatten().next()
    }
}

/// Recognises a cgroup, an address, a process, a path and the ID of a container. The name of a pod can look
/// like one of them, but then `--name` finds it.
fn key_of(word: &str) -> Option<Key> {
    if is_cgroup(word) {
        return Some(Key::CgroupPath(word.to_owned()));
    }
    if let Ok(address) = parse_address(word) {
        return Some(Key::PodIp(address.to_string()));
    }
    if let Some(process) = word.parse().ok().filter(|process| (1..=MAX_PID).contains(process)) {
        return Some(Key::Pid(process));
    }
    if word.starts_with('/') {
        return key_of_path(word);
    }
    let is_id = is_hex(word) && word.len() >= SHORTEST_ID && !is_uid(word);
    if is_id || word.contains("://") || word.starts_with(CONTAINER) {
        return Some(container(word));
    }
    // Generated names of pods and namespaces can contain UIDs and digests, too.
    let is_file = word.contains('_') || word.ends_with(".scope") || word.matches('/').count() > 1;
    if is_file || word.strip_prefix("pod").is_some_and(is_uid) { key_of_path(word) } else { None }
}

/// Returns what else a word can mean, if no pod has this name.
pub(super) fn other_meaning(word: &str) -> Option<Key> {
    key_of(word).or_else(|| (is_hex(word) && word.len() >= SHORTEST_PREFIX).then(|| container(word)))
}

/// Finds a UID in what other programs write: NAME_NAMESPACE(UID) in the kubelet's log, and podUID in the names
/// of cgroups. The names before a UID can look like one, too.
fn contained_uid(text: &str) -> Option<Key> {
    let parts = text.split('/').flat_map(|name| name.rsplit(['_', '(', ')']));
    let uid = parts.map(|part| part.strip_prefix("pod").unwrap_or(part)).find(|part| is_uid(part))?;
    Some(Key::PodUid(uid.to_owned()))
}

/// Finds the key in `/proc/PID`, or in the path of a pod's log or volume.
fn key_of_path(path: &str) -> Option<Key> {
    if let Some(process) = path.strip_prefix("/proc/").and_then(|rest| rest.split('/').next()) {
        return process.parse().ok().map(Key::Pid);
    }
    if let Some((uid, _)) = directory_of_pod(path) {
        return Some(Key::PodUid(uid.to_owned()));
    }
    match log_path(path) {
        Some(LogPath::File { pod_uid, .. }) => Some(Key::PodUid(pod_uid.to_owned())),
        Some(LogPath::Link { container_id }) => Some(Key::ContainerId(container_id.to_owned())),
        // It has no key, so the lookup compares it with the pods.
        Some(LogPath::CutLink { .. }) => None,
        None if path.contains('(') => contained_uid(path).or_else(|| complete_id(path).map(container)),
        None => complete_id(path).map(container).or_else(|| contained_uid(path)),
    }
}

/// Splits the path of a file in the kubelet's directory of a pod, `pods/UID`, into the UID and the rest.
fn directory_of_pod(path: &str) -> Option<(&str, &str)> {
    path.match_indices("pods/").find_map(|(start, directory)| {
        let below = &path[start + directory.len()..];
        Some(below.split_once('/').unwrap_or((below, ""))).filter(|(uid, _)| is_uid(uid))
    })
}

/// Reads a text that may be the path of a log, or may be anything else.
pub(super) fn log_path(text: &str) -> Option<LogPath<'_>> {
    let log = LogPath::parse(text)?;
    let name = match log {
        // Many other directories have two underscores in their name.
        LogPath::File { pod_uid, .. } => Some(pod_uid).filter(|uid| is_uid(uid))?,
        LogPath::Link { container_id } => container_id,
        LogPath::CutLink { stem } => stem,
    };
    // A pod chooses the names below its volumes, its cgroups and its root file systems.
    let above = text.rsplit_once(name)?.0.rsplit_once('/').map_or("", |(above, _)| above);
    let is_in_pod =
        directory_of_pod(text).is_some() || above.contains("kubepods") || complete_id(above).is_some();
    let is_below_uid = above.split('/').any(is_uid);
    (!is_in_pod && !is_below_uid).then_some(log)
}

/// Returns the name of the container to which a log or a directory of the kubelet belongs. If it is a log,
/// also which run of the container has written it: 0 before the first restart. A volume belongs to no
/// container.
pub(super) fn container_of_path(path: &str) -> Option<(&str, Option<i32>)> {
    // The shell leaves a pattern for the logs as it is if no file matches.
    let path = path.strip_suffix("*.log").unwrap_or(path);
    if let Some(LogPath::File { container_name, run, .. }) = log_path(path) {
        return Some((container_name?, run.map(u32::cast_signed)));
    }
    let (_, below) = directory_of_pod(path)?;
    match *below.split('/').filter(|part| !part.is_empty()).take(3).collect::<Vec<_>>() {
        ["containers", container, ..] | ["volume-subpaths", _, container] => Some((container, None)),
        _ => None,
    }
}

/// Finds a container ID in a path, or in the name of a systemd unit, such as cri-containerd-ID.scope.
fn complete_id(text: &str) -> Option<&str> {
    text.split(['/', '-', '.']).find(|part| part.len() == ID_CHARS && is_hex(part))
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn container(text: &str) -> Key {
    let id = complete_id(text).unwrap_or_else(|| text.strip_prefix(CONTAINER).unwrap_or(text));
    Key::ContainerId(id.to_owned())
}

/// Whether a text is the path of a cgroup, a line of `/proc/PID/cgroup`, or the kernel's message about an OOM
/// kill.
fn is_cgroup(text: &str) -> bool {
    let is_line = text.contains(":/") && !text.contains("://");
    // The paths of logs and volumes contain names that users choose.
    let is_path = text.starts_with('/') && !text.starts_with("/var/") && log_path(text).is_none();
    let is_path = is_path && (text.contains("kubepods") || text.contains("cgroup"));
    let is_unit = text.starts_with("kubepods-") && text.ends_with(".slice");
    let is_relative = text.starts_with("kubepods/") || is_unit;
    let is_of_kernel = [OOM_VICTIM, "Killed process", STATISTICS].iter().any(|part| text.contains(part));
    is_line || is_path || is_relative || is_of_kernel
}

/// Checks a word whose kind is not given.
fn parse_word(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("it is empty; give a name, a UID or an address".to_owned());
    }
    if text == "-" {
        return Err("lookup does not read its input; give the text as an argument: \"$(COMMAND)\"".to_owned());
    }
    if is_cgroup(text) {
        return parse_cgroup(text);
    }
    if text.trim().contains('\n') {
        return Err("it has several lines; look up one at a time".to_owned());
    }
    let is_understood =
        key_of(text).is_some() || log_path(text).is_some() || LinuxNamespace::parse(text).is_some();
    if text.starts_with('/') && !is_understood {
        return Err(
            "the path names no pod; give the path of a log, volume, cgroup, network namespace or process"
                .to_owned(),
        );
    }
    Ok(text.to_owned())
}

/// Parses an address as logs show it: possibly in a URL, with a port, and in Java with a slash before it.
fn parse_address(text: &str) -> Result<IpAddr, AddrParseError> {
    let text = match text.split_once("://") {
        Some((_, rest)) => rest.split('/').next().unwrap_or(rest),
        None => text.strip_prefix('/').unwrap_or(text),
    };
    // `ip address`, routes and network plugins add the length of the prefix.
    let text = match text.split_once('/') {
        Some((address, length)) if length.parse::<u8>().is_ok() => address,
        _ => text,
    };
    text.parse().or_else(|error| text.parse::<SocketAddr>().map(|address| address.ip()).map_err(|_| error))
}

fn parse_cgroup(text: &str) -> Result<String, String> {
    if text.contains("Killed process") && !text.contains(OOM_VICTIM) {
        return Err("this message names no cgroup; the one before it does, with task_memcg=".to_owned());
    }
    let kills = text.matches(OOM_VICTIM).count();
    if kills > 1 {
        return Err(format!(
            "these are the messages of {kills} OOM kills; give one, such as the last: \
             pods-api lookup \"$(dmesg | grep oom-kill: | tail -1)\""
        ));
    }
    if text.starts_with("/proc/") && text.ends_with("/cgroup") {
        let content = fs::read_to_string(text).map_err(|error| format!("cannot read the file: {error}"))?;
        return Ok(cgroup_path(&content).to_owned());
    }
    Ok(cgroup_path(text).to_owned())
}

/// Returns the path or the line that leads to a container.
fn cgroup_path<'a>(text: &'a str) -> &'a str {
    for marker in [OOM_VICTIM, STATISTICS] {
        if let Some((_, path)) = text.split_once(marker) {
            return path.split([',', '\n', ' ']).next().unwrap_or(path).trim_end_matches(':');
        }
    }
    // With both versions of cgroups, a process has several paths, and not all lead to its container.
    let path_bytes = |line: &&str| line.splitn(3, ':').last().map_or(0, str::len);
    let longest = text.lines().max_by_key(path_bytes).unwrap_or(text);
    // `ps -o cgroup` prints all of them in one line, separated by commas.
    if longest.matches(":/").count() < 2 {
        return longest;
    }
    let path = |part: &'a str| part.find(":/").map(|colon| &part[colon + 1..]);
    longest.split(',').filter_map(path).max_by_key(|path| path.len()).unwrap_or(longest)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn cgroup_path_is_found_in_what_people_copy() {
        let path = "/kubepods/burstable/pod1/abc";
        let oom =
            format!("[1.5] oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg={path},task=app,pid=7,uid=0");
        let process = format!("12:memory:{path}\n1:name=systemd:/kubepods/burstable/pod1\n0::/");
        assert_eq!([cgroup_path(path), cgroup_path(&oom)], [path; 2]);
        assert_eq!(cgroup_path(&process), format!("12:memory:{path}"));
        let of_ps = format!("8:pids:/,4:cpu,cpuacct:{path},1:name=systemd:/kubepods/burstable/pod1,0::/");
        assert_eq!(cgroup_path(&of_ps), path);
    }

    #[derive(Debug, clap::Parser)]
    struct TestProgram {
        #[command(flatten)]
        key: KeyArguments,
        #[arg(short)]
        namespace: Option<String>,
    }

    fn key(arguments: &[&str]) -> Result<Key, String> {
        let program = TestProgram::try_parse_from([&["lookup"], arguments].concat());
        program
            .map(|program| program.key.key(program.namespace.as_deref().unwrap_or_default()).unwrap())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn every_key_has_its_argument() {
        let named = |namespace: &str, name: &str| {
            Ok(Key::Name(NamespacedName { namespace: namespace.to_owned(), name: name.to_owned() }))
        };
        assert_eq!(key(&["--name", "web"]), named("", "web"), "the server applies the default namespace");
        assert_eq!(key(&["--name", "shop/web"]), named("shop", "web"));
        assert_eq!(key(&["shop/web"]), named("shop", "web"));
        assert_eq!(key(&["web"]), named("", "web"));
        assert_eq!(key(&["web", "-n", "shop"]), named("shop", "web"));
        assert_eq!(key(&["shop/web", "-n", "other"]), named("shop", "web"));
        assert_eq!(key(&["pod/web", "-n", "shop"]), named("shop", "web"), "as `get pods -o name` prints it");
        let uid = "7c0f6a52-0000-4000-8000-00000000c001";
        for arguments in [&[uid][..], &["--uid", uid]] {
            assert_eq!(key(arguments), Ok(Key::PodUid(uid.into())));
        }
        for arguments in [&["fd00::7"][..], &["--ip", "fd00::7"]] {
            assert_eq!(key(arguments), Ok(Key::PodIp("fd00::7".into())));
        }
        for path in [
            format!("/var/log/pods/shop_cgroup-exporter_{uid}/main/0.log"),
            format!("/var/lib/kubelet/pods/{uid}"),
        ] {
            assert_eq!(key(&[&path]), Ok(Key::PodUid(uid.into())));
        }
        let id = "0123456789abcdef".repeat(4);
        for text in [
            format!("/var/log/containers/web-7_shop_main-{id}.log"),
            format!("cri-containerd-{id}.scope"),
            format!("containerd://{id}"),
        ] {
            assert_eq!(key(&[&text]), Ok(Key::ContainerId(id.clone())));
        }
        for name in [format!("{uid}/web"), format!("shop/{uid}"), format!("build-{id}")] {
            assert!(matches!(key(&[&name]), Ok(Key::Name(_))), "{name}");
        }
        assert_eq!(key(&["--container", &format!("crio-{id}.scope")]), Ok(Key::ContainerId(id)));
        for text in [format!("web_shop({uid})"), format!("shop_web_{uid}"), format!("pod{uid}")] {
            assert_eq!(key(&[&text]), Ok(Key::PodUid(uid.into())));
        }
        for process in ["7", "/proc/7/status"] {
            assert_eq!(key(&[process]), Ok(Key::Pid(7)));
        }
        assert_eq!(key(&["7", "-n", "shop"]), named("shop", "7"));
        for arguments in [
            &["10.0.0.7:80"][..],
            &["--ip", "10.0.0.7:80"],
            &["/10.0.0.7:80"],
            &["10.0.0.7/32"],
            &["10.0.0.7/24"],
            &["http://10.0.0.7:80/x"],
        ] {
            assert_eq!(key(arguments), Ok(Key::PodIp("10.0.0.7".into())));
        }
        for (text, sent) in [
            ("oom-kill:task_memcg=/kubepods/podx/a,task=app", "/kubepods/podx/a"),
            ("Memory cgroup stats for /kubepods/podx/a:", "/kubepods/podx/a"),
            ("/kubepods/podx/a", "/kubepods/podx/a"),
            ("12:memory:/kubepods/podx", "12:memory:/kubepods/podx"),
            ("0::/kubepods/podx", "0::/kubepods/podx"),
            ("kubepods-besteffort-podx.slice", "kubepods-besteffort-podx.slice"),
            ("kubepods/besteffort/podx", "kubepods/besteffort/podx"),
        ] {
            assert_eq!(key(&[text]), Ok(Key::CgroupPath(sent.into())));
            assert_eq!(key(&[text, "-n", "shop"]), Ok(Key::CgroupPath(sent.into())));
        }
        assert_eq!(key(&["--container", "containerd://a"]), Ok(Key::ContainerId("containerd://a".into())));
        for (id, sent) in
            [("containerd://a", "containerd://a"), ("8885d8f577009", "8885d8f577009"), ("container/a", "a")]
        {
            assert_eq!(key(&[id]), Ok(Key::ContainerId(sent.into())));
        }
        assert_eq!(key(&["--name", "8885d8f577009"]), named("", "8885d8f577009"));
        assert_eq!(key(&["8885d8f577009", "-n", "shop"]), named("shop", "8885d8f577009"));
        assert_eq!(key(&["--pid", "7"]), Ok(Key::Pid(7)));
        assert_eq!(key(&["--cgroup", "0::/kubepods"]), Ok(Key::CgroupPath("0::/kubepods".into())));
        let Ok(Key::CgroupPath(line)) = key(&["--cgroup", "/proc/self/cgroup"]) else { panic!() };
        assert!(line.contains(":/"), "the content of the file: {line}");
        assert_eq!(key(&["--cgroup-id", "12"]), Ok(Key::CgroupId(12)));
    }

    #[test]
    fn name_that_looks_like_a_uid_or_an_id_is_not_the_key() {
        let (uid, id) = ("7c0f6a52-0000-4000-8000-00000000c001", "a".repeat(64));
        let fill = |form: &str, name: &str| form.replace("NAME", name).replace("UID", uid).replace("ID", &id);
        for name in [
            "9d1c2e3f-0000-4000-8000-00000000dead",
            &"f".repeat(32),
            &format!("{}-0", "f".repeat(64)),
            "cgroup",
        ] {
            for form in [
                "/var/log/pods/NAME_NAME_UID/NAME/0.log",
                "/host/logs/NAME_NAME_UID",
                "NAME_NAME(UID)",
                "/var/lib/kubelet/pods/UID/volumes/kubernetes.io~empty-dir/NAME/shop_web_NAME/main/0.log",
            ] {
                assert_eq!(key(&[&fill(form, name)]), Ok(Key::PodUid(uid.into())), "{form} with {name}");
            }
            let link = fill("/var/log/containers/NAME_NAME_main-ID.log", name);
            assert_eq!(key(&[&link]), Ok(Key::ContainerId(id.clone())), "{name}");
        }
        let of_container = fill("/run/k8s.io/ID/rootfs/tmp/tmp_upload_UID", "");
        assert_eq!(key(&[&of_container]), Ok(Key::ContainerId(id.clone())));
    }

    #[test]
    fn path_of_a_log_names_a_container_and_that_of_a_volume_does_not() {
        for (path, container) in [
            ("/var/log/pods/shop_web_UID", None),
            ("/var/log/pods/shop_web_UID/", None),
            ("/var/log/pods/shop_web_UID/log", Some(("log", None))),
            ("/var/log/pods/shop_web_UID/log/*.log", Some(("log", None))),
            ("/var/log/pods/shop_web_UID/log/2.log", Some(("log", Some(2)))),
            ("/var/log/pods/shop_web_UID/log/2.log.20261224-173438.gz", Some(("log", Some(2)))),
            ("/var/lib/kubelet/pods/UID/containers/main/1f", Some(("main", None))),
            ("/var/lib/kubelet/pods/UID/volume-subpaths/config/main/0", Some(("main", None))),
            ("/var/lib/kubelet/pods/UID/volumes/kubernetes.io~empty-dir/main", None),
            ("/etc/hosts", None),
        ] {
            let path = path.replace("UID", "7c0f6a52-0000-4000-8000-00000000c001");
            assert_eq!(container_of_path(&path), container, "{path}");
        }
    }

    #[test]
    fn missing_invalid_and_multiple_keys_are_rejected() {
        for (arguments, expected) in [
            (&["--pid", "0"][..], "0 is not in 1.."),
            (&["--cgroup-id", "x"], "invalid digit"),
            (&["--pid", "1", "--ip", "10.0.0.1"], "cannot be used with"),
            (&["--cgroup", "Memory cgroup out of memory: Killed process 8 (sh)"], "names no cgroup"),
            (&["Memory cgroup out of memory: Killed process 8 (sh)"], "names no cgroup"),
            (&["oom-kill:task_memcg=/a\noom-kill:task_memcg=/b"], "messages of 2 OOM kills"),
            (&["4711\n4712"], "several lines"),
            (&[""], "it is empty"),
            (&["/srv/a_b_c"], "the path names no pod"),
            (&["/var/lib/containerd/snapshots/12/fs"], "the path names no pod"),
            (&[], "required"),
        ] {
            let error = key(arguments).unwrap_err();
            assert!(error.contains(expected), "{arguments:?}: {error}");
        }
    }
}

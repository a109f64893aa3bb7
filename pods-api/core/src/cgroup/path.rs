//! Parses cgroup paths: finds the pod and the container that a path belongs to. No I/O.
//!
//! The first component below the cgroup root that has the form of a pod determines the pod, even if its UID
//! is unknown. So a container cannot pretend to be another pod by creating cgroups below its own. Paths in
//! `user.slice` belong to no pod, because users can create cgroups there.
//!
//! The input is untrusted. The parser reads it once, does not allocate, and limits its length.

use std::fmt;
use std::iter::Peekable;

use crate::pod::PodUid;

/// The longest path that is parsed. This is PATH_MAX, the limit of the kernel.
pub const MAX_PATH_BYTES: usize = 4096;

/// The prefixes that runtimes put before a container's ID.
const CONTAINER_PREFIXES: [&str; 4] = ["cri-containerd-", "crio-", "docker-", "libpod-"];
/// The prefix that Kata puts before the ID of a sandbox. Its containers have no cgroups on the host.
const KATA_PREFIX: &str = "kata_";
/// The prefix of the cgroup of CRI-O's monitor, which is not a container.
const MONITOR_PREFIX: &str = "crio-conmon-";
/// The suffixes of systemd units. A name with such a suffix is a container only if it has the prefix of a
/// runtime.
const UNIT_SUFFIXES: [&str; 5] = [".slice", ".scope", ".service", ".mount", ".socket"];
/// The slice in which systemd lets users create cgroups with any name.
const USERS: &str = "user.slice";
/// The cgroup above all pods. With the systemd driver, this is a part of its name.
const KUBEPODS: &str = "kubepods";
/// The cgroups between `kubepods` and the pods of two QoS classes. Other pods are directly below `kubepods`.
const QOS_CLASSES: [&str; 2] = ["burstable", "besteffort"];

/// The cgroup below which pods are searched: `--cgroup-root`. Consists of path components.
///
/// The default is the whole hierarchy. Two nodes need another value: one that runs in a pod of another
/// cluster, so that the outer pod is not taken for a pod of this node, and one that a user runs in
/// `user.slice`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CgroupRoot(Vec<String>);

impl CgroupRoot {
    /// Parses a path below the cgroup mount, such as `/kubelet` or `/kubelet.slice`.
    pub fn new(path: &str) -> Self {
        Self(components(path).map(str::to_owned).collect())
    }

    /// Whether this is the whole hierarchy.
    pub fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the root is the kubelet's `kubepods`, so that pods are directly below it.
    fn is_pods(&self) -> bool {
        self.0.last().is_some_and(|last| last == KUBEPODS)
    }
}

impl fmt::Display for CgroupRoot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.0.join("/"))
    }
}

/// The UID of a pod, as it is written in the name of the pod's cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UidText<'a> {
    /// The unchanged UID. The cgroupfs driver uses this form.
    Verbatim(&'a str),
    /// The UID with `_` instead of `-`. The systemd driver uses this form.
    Escaped(&'a str),
}

/// The pod and the container that a path belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodPath<'a> {
    /// The pod.
    pub uid: UidText<'a>,
    /// The path of the parent of the pod's cgroup.
    pub parent: &'a str,
    /// The ID of the container or sandbox. `None` for the pod's own cgroup and for that of CRI-O's monitor.
    pub container: Option<&'a str>,
    /// The number of components below that of the container, or below that of the pod if there is no
    /// container.
    pub depth: usize,
}

/// A path that has the form of a pod's.
struct PathMatch<'a> {
    pod: PodPath<'a>,
    /// Whether the path is in `user.slice`.
    is_of_user: bool,
}

/// What comes before the components of a path in which a pod is searched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PathStart {
    /// The cgroup root.
    Root,
    /// Components that a cgroup namespace hides.
    CutOff,
}

impl<'a> PodPath<'a> {
    /// Parses a path below the cgroup mount, or a line of /proc/PID/cgroup. Returns `None` if it belongs to
    /// no pod.
    pub fn parse(input: &'a str, root: &CgroupRoot) -> Option<Self> {
        let found = Self::find(input, root)?;
        if found.is_of_user { None } else { Some(found.pod) }
    }

    /// Whether a path looks like that of a pod, but is in `user.slice` below the root, where any user can
    /// create such a path.
    pub fn is_of_user(input: &str, root: &CgroupRoot) -> bool {
        PodPath::find(input, root).is_some_and(|found| found.is_of_user)
    }

    /// Whether a path that has no pod below the root is that of a pod elsewhere. Then the root may be wrong.
    /// A pod that contains the root does not count, because the node itself runs in it.
    pub fn is_beside_root(input: &str, root: &CgroupRoot) -> bool {
        let whole = CgroupRoot::default();
        let Some(pod) = PodPath::parse(input, &whole) else { return false };
        let root_path = root.to_string();
        let contains_root = PodPath::parse(&root_path, &whole).is_some_and(|outer| outer.uid == pod.uid);
        !contains_root
    }

    /// Whether a client's path that has no pod below the root is certainly one of the host. In a cgroup
    /// namespace, `/` and `..` can stand for a pod.
    pub fn is_of_host(input: &str, root: &CgroupRoot) -> bool {
        let path = path_of(input);
        let is_whole = path.starts_with('/') && components(path).next().is_some_and(|first| first != "..");
        is_whole && !PodPath::is_beside_root(input, root)
    }

    /// Finds the first component of a cgroup path below `root` that names a pod, and the container after it.
    /// For example, `/kubepods/burstable/pod<uid>/<id>` has both. Returns `None` if no component names a pod.
    ///
    /// Also finds paths in `user.slice`, where any user can create them. The result says so.
    fn find(input: &'a str, root: &CgroupRoot) -> Option<PathMatch<'a>> {
        if input.len() > MAX_PATH_BYTES {
            return None;
        }
        let path = path_of(input);
        let mut parts = components(path).peekable();
        let start = skip_root(&mut parts, root)?;

        let mut is_below_kubepods = root.is_pods();
        let mut is_of_user = false;
        // In a cgroup namespace, a path can be `/../pod<uid>`, where `..` hides `kubepods`. That can only
        // concern the first component of this loop.
        let mut may_follow_hidden_kubepods = start == PathStart::CutOff;
        while let Some(part) = parts.next() {
            let is_in_kubepods = |uid: UidText<'_>| match uid {
                // With the systemd driver, the name of the pod's slice itself contains `kubepods`.
                UidText::Escaped(_) => true,
                // With the cgroupfs driver, the name is only `pod<uid>`, so its place must show that it is a
                // pod.
                UidText::Verbatim(_) if is_below_kubepods => true,
                // If the place is hidden, the UID must at least have the usual form.
                UidText::Verbatim(uid) => may_follow_hidden_kubepods && is_uid(uid),
            };
            if let Some((uid, mut container)) = pod_of(part)
                && is_in_kubepods(uid)
            {
                // `part` is a slice of `path`, so the difference is its position.
                let parent = &path[..part.as_ptr() as usize - path.as_ptr() as usize];
                if container.is_none() {
                    container = take_container(&mut parts);
                }
                let pod = Self { uid, parent, container, depth: parts.count() };
                return Some(PathMatch { pod, is_of_user });
            }

            match part {
                KUBEPODS => is_below_kubepods = true,
                USERS => is_of_user = true,
                _ => {}
            }
            may_follow_hidden_kubepods = false;
        }
        None
    }
}

impl UidText<'_> {
    /// Returns the UID if it has the usual form: a dashed UUID or 32 hexadecimal digits.
    pub fn usual_uid(&self) -> Option<PodUid> {
        match self {
            Self::Verbatim(text) => is_uid(text).then(|| (*text).into()),
            Self::Escaped(text) => {
                let uid = text.replace('_', "-");
                is_uid(&uid).then(|| uid.into())
            }
        }
    }

    /// Whether this is the text for the UID `uid`.
    pub fn matches(&self, uid: &str) -> bool {
        match self {
            Self::Verbatim(text) => *text == uid,
            Self::Escaped(text) => {
                let escaped = uid.bytes().map(|byte| if byte == b'-' { b'_' } else { byte });
                escaped.eq(text.bytes())
            }
        }
    }
}

/// A line of /proc/PID/cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcLine<'a> {
    /// The number of the hierarchy. 0 for cgroup2.
    pub hierarchy: u32,
    /// The controllers, separated by commas. Empty for cgroup2.
    pub controllers: &'a str,
    pub path: &'a str,
}

impl<'a> ProcLine<'a> {
    /// Parses a line. Returns `None` if the text is only a path, which can also contain colons.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (hierarchy, rest) = text.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        let hierarchy = hierarchy.parse().ok()?;
        path.starts_with('/').then_some(Self { hierarchy, controllers, path })
    }
}

/// Whether the cgroups of pods can be below a path that belongs to no pod itself. `root` is the cgroup below
/// which pods are searched (`--cgroup-root`).
pub fn leads_to_pods(path: &str, root: &CgroupRoot) -> bool {
    let mut parts = components(path);
    for wanted in &root.0 {
        match parts.next() {
            Some(part) if part == wanted => {}
            // The path is beside the root.
            Some(_) => return false,
            // The path is an ancestor of the root.
            None => return true,
        }
    }

    // The path is the root, or is below it.
    let mut below_root = parts.peekable();
    let is_configured_root = !root.is_whole() && below_root.peek().is_none();
    if is_configured_root {
        return true;
    }
    // Any other path must contain `kubepods`: as the last component of the root, or below the root.
    root.is_pods() || below_root.any(names_kubepods)
}

/// Whether a path component is `kubepods`, or a slice with that word in its name.
fn names_kubepods(part: &str) -> bool {
    match part.strip_suffix(".slice") {
        Some(name) => name.split('-').any(|word| word == KUBEPODS),
        None => part == KUBEPODS,
    }
}

/// Advances `parts`, the components of a cgroup path, to where the search for a pod begins. That is usually
/// after `root`, the cgroup below which pods are searched.
///
/// Returns how the path began, or `None` if the path is not known to be below `root`.
fn skip_root<'a>(
    parts: &mut Peekable<impl Iterator<Item = &'a str>>,
    root: &CgroupRoot,
) -> Option<PathStart> {
    // In a cgroup namespace, the path of a cgroup outside of the namespace begins with `..`, which hides the
    // names of its ancestors.
    let mut start = PathStart::Root;
    while parts.next_if(|part| *part == "..").is_some() {
        start = PathStart::CutOff;
    }

    match start {
        PathStart::Root => {
            for wanted in &root.0 {
                parts.next_if(|part| part == wanted)?;
            }
        }
        // Every path is below the whole hierarchy. In `/../../burstable/pod<uid>`, also skip the QoS class,
        // so that the pod comes next.
        PathStart::CutOff if root.is_whole() => {
            parts.next_if(|part| QOS_CLASSES.contains(part));
        }
        // The hidden names may or may not be those of `root`.
        PathStart::CutOff => return None,
    }
    Some(start)
}

/// Consumes the next component if it names a container, and returns the container's ID.
fn take_container<'a>(parts: &mut Peekable<impl Iterator<Item = &'a str>>) -> Option<&'a str> {
    let id = container_of(parts.peek()?)?;
    parts.next();
    Some(id)
}

/// Returns the first component after the `..` with which a path leaves the cgroup namespace of its reader.
/// `None` for other paths.
pub fn first_below_namespace(input: &str) -> Option<&str> {
    let mut parts = components(path_of(input));
    if parts.next() != Some("..") {
        return None;
    }
    parts.find(|part| *part != "..")
}

/// Returns the path in a line of /proc/PID/cgroup, or the text itself if it is only a path.
fn path_of(input: &str) -> &str {
    let path = ProcLine::parse(input).map_or(input, |line| line.path).trim_end_matches(['\n', '\r']);
    path.strip_suffix(" (deleted)").unwrap_or(path)
}

fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty() && *part != ".")
}

/// Returns the pod that a path component names, and the container's ID if the component contains that, too.
fn pod_of(part: &str) -> Option<(UidText<'_>, Option<&str>)> {
    if let Some((slice, id)) = split_literal(part) {
        return Some((systemd_pod(slice)?, Some(id)));
    }
    if part.ends_with(".slice") {
        return Some((systemd_pod(part)?, None));
    }
    let uid = part.strip_prefix("pod").filter(|uid| !uid.is_empty())?;
    Some((UidText::Verbatim(uid), None))
}

/// Splits `SLICE:RUNTIME:ID`. runc creates a cgroup with this name if the runtime uses the cgroupfs driver,
/// but the kubelet passes a slice.
fn split_literal(part: &str) -> Option<(&str, &str)> {
    let (slice, rest) = part.split_once(':')?;
    let (runtime, id) = rest.split_once(':')?;
    let is_known = CONTAINER_PREFIXES.iter().any(|prefix| prefix.strip_suffix('-') == Some(runtime));
    (is_known && is_container_id(id)).then_some((slice, id))
}

/// Parses the slice of a pod: `...kubepods...-pod<uid>.slice`.
fn systemd_pod(name: &str) -> Option<UidText<'_>> {
    let (above, last) = name.strip_suffix(".slice")?.rsplit_once('-')?;
    let uid = last.strip_prefix("pod").filter(|uid| !uid.is_empty())?;
    above.split('-').any(|part| part == KUBEPODS).then_some(UidText::Escaped(uid))
}

/// Returns the container ID in the path component after that of the pod.
pub fn container_of(part: &str) -> Option<&str> {
    let name = part.strip_suffix(".scope").unwrap_or(part);
    if name.starts_with(MONITOR_PREFIX) {
        return None;
    }
    let id = CONTAINER_PREFIXES.iter().chain([&KATA_PREFIX]).find_map(|prefix| name.strip_prefix(prefix));
    match id {
        Some(id) => is_container_id(id).then_some(id),
        // Without a prefix, the whole name is the ID, unless it is a systemd unit.
        None if UNIT_SUFFIXES.iter().any(|suffix| part.ends_with(suffix)) => None,
        None => is_container_id(name).then_some(name),
    }
}

/// Whether a text can be a container's ID: runtimes allow ASCII letters, digits, `_`, `.` and `-`.
fn is_container_id(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    !text.is_empty() && text.len() <= 255 && text.bytes().all(is_allowed)
}

/// Whether a text is a UID of the usual form: a UUID with dashes (8-4-4-4-12), or 32 hexadecimal digits as
/// for a static pod.
pub fn is_uid(text: &str) -> bool {
    const DASHES: [usize; 4] = [8, 13, 18, 23];
    let bytes = text.as_bytes();
    match bytes.len() {
        32 => bytes.iter().all(u8::is_ascii_hexdigit),
        36 => bytes.iter().enumerate().all(|(index, byte)| {
            if DASHES.contains(&index) { *byte == b'-' } else { byte.is_ascii_hexdigit() }
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests;

//! Reads the path of a container's log. No I/O.

/// The digits of a whole container ID. The name of a container is shorter.
const ID_LENGTH: usize = 64;
/// The kubelet cuts the name of a link to this length, without its extension.
const CUT_LINK_LENGTH: usize = 255 - ".log".len();

/// What the path of a log says. [`Cache::by_log_path`](crate::Cache::by_log_path) finds its pod.
///
/// The kubelet writes the log of each run of a container to `NAMESPACE_POD_UID/CONTAINER/RUN.log`, and links
/// to it from `POD_NAMESPACE_CONTAINER-ID.log`. No name can contain an underscore, so each part is known by
/// its place, counted from the end of the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogPath<'a> {
    /// A file below `/var/log/pods`, or one of its directories.
    File {
        /// The UID of the pod.
        pod_uid: &'a str,
        /// The name of the container. `None` for the directory of the pod.
        container_name: Option<&'a str>,
        /// How often the container had restarted before it wrote the file. `None` for a directory.
        run: Option<u32>,
    },
    /// A link in `/var/log/containers`.
    Link {
        /// The ID of the container.
        container_id: &'a str,
    },
    /// A link whose name the kubelet has cut at 255 bytes. The cut can be in any of its parts.
    CutLink {
        /// What is left of the name, without its extension.
        stem: &'a str,
    },
}

impl<'a> LogPath<'a> {
    /// Reads a path. Returns `None` if it has none of these forms.
    pub fn parse(path: &'a str) -> Option<Self> {
        let mut parts = path.rsplit('/').filter(|part| !part.is_empty());
        let name = parts.next()?;
        if let Some(stem) = name.strip_suffix(".log") {
            let id = third_name(stem).and_then(|rest| rest.rsplit_once('-')).map(|(_, id)| id);
            if let Some(container_id) = id.filter(|id| id.len() == ID_LENGTH) {
                return Some(Self::Link { container_id });
            }
            if stem.len() == CUT_LINK_LENGTH {
                return Some(Self::CutLink { stem });
            }
        }

        let run = parse_run(name);
        let (container_name, directory) = match run {
            Some(_) => (parts.next(), parts.next()?),
            None if name.contains('_') => (None, name),
            None => (Some(name), parts.next()?),
        };
        let pod_uid = third_name(directory)?;
        let has_dot = pod_uid.contains('.') || container_name.is_some_and(|name| name.contains('.'));
        (!pod_uid.is_empty() && !has_dot).then_some(Self::File { pod_uid, container_name, run })
    }
}

/// Returns the last of exactly three names that are joined by underscores.
fn third_name(text: &str) -> Option<&str> {
    let mut names = text.split('_');
    let third = names.nth(2)?;
    names.next().is_none().then_some(third)
}

/// Reads a name such as `3.log`. Rotation adds further extensions.
fn parse_run(name: &str) -> Option<u32> {
    let (digits, extensions) = name.split_once('.')?;
    let is_log = extensions == "log" || extensions.starts_with("log.");
    if !is_log || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

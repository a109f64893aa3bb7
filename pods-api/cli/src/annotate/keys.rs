//! Finds the keys in a line. No I/O.

use std::net::IpAddr;
use std::ops::Range;

use pods_api_client::LogPath;
use pods_api_core::cgroup::path::is_uid;

use super::columns::{ColumnPid, Columns, number};
use crate::lookup_key::{ID_CHARS, MAX_PID, OOM_VICTIM, SHORTEST_ID, log_path};

/// Limits the work for one line.
const MAX_KEYS: usize = 16;
/// The length of a UID with dashes, and that of a static pod's UID.
const UUID_CHARS: usize = 36;
const HASH_CHARS: usize = 32;
/// Enough for the directory of a pod's logs, which has its namespace and its name.
const MAX_NAME_BYTES: usize = 384;
/// The names of fields that hold the ID of a request, in lower case and without punctuation. The value of
/// `traceparent` begins with its version, `00`.
const REQUEST_ID_NAMES: [&str; 6] =
    ["requestid", "reqid", "traceid", "traceparent00", "correlationid", "sessionid"];

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum LineKey {
    /// A UID in the name of a cgroup, which is certainly that of a pod.
    PodCgroup(String),
    /// Text in the form of a UID.
    Uid(String),
    /// Text in the form of a UID, which its line shows to be the ID of a request or a trace.
    RequestId(String),
    ContainerId(String),
    /// The name of a link to a log, which the kubelet has cut.
    CutLink(String),
    CgroupId(u64),
    Pid(u32),
    Ip(IpAddr),
}

/// The keys of one line.
#[derive(Debug, Default)]
pub(super) struct LineKeys {
    /// Keys that are never reused, in their order.
    pub(super) lasting: Vec<LineKey>,
    /// PIDs, or else IPs, which count only if no lasting key has a pod.
    pub(super) reused: Vec<LineKey>,
}

impl LineKeys {
    /// Replaces the keys by those of `line`, which `columns` has just read.
    pub(super) fn find(&mut self, line: &[u8], columns: &Columns) {
        self.lasting.clear();
        self.reused.clear();
        self.lasting.extend(columns.cgroup_id(line).and_then(cgroup_id));
        let column_pid = columns.pid(line);
        let has_cgroup_path = if let Some(ColumnPid::Owner(_)) = column_pid {
            // A process can name any pod in its arguments and files. Only its cgroup, and a container ID that
            // begins the row, are about the process itself.
            let id = columns.word(0, line).filter(|word| word.len() == ID_CHARS);
            self.lasting.extend(id.and_then(|id| identifier(id, id)).map(|(key, _)| key));
            self.find_words(columns.cgroup_cell(line).unwrap_or_default());
            false
        } else {
            self.find_words(line)
        };
        let is_cgroup = |key: &LineKey| matches!(key, LineKey::PodCgroup(_) | LineKey::CgroupId(_));
        if has_cgroup_path || self.lasting.iter().any(is_cgroup) {
            // The line may be old, and its PID or IP may belong to another pod by now.
            self.reused.clear();
        } else if let Some(ColumnPid::Owner(number) | ColumnPid::Writer(number)) = column_pid {
            self.reused.clear();
            self.reused.extend(pid(number));
        } else if self.lasting.iter().any(names_pod) {
            self.reused.clear();
        } else if self.reused.is_empty() && line.iter().any(|byte| b".:".contains(byte)) {
            self.reused.extend(addresses(line).map(LineKey::Ip).take(MAX_KEYS));
        }
    }

    /// Whether the line has a PID or a cgroup ID. Only then is a line without a pod one of the host.
    pub(super) fn identifies_process(&self) -> bool {
        self.lasting
            .iter()
            .chain(&self.reused)
            .any(|key| matches!(key, LineKey::Pid(_) | LineKey::CgroupId(_)))
    }

    /// Finds UIDs, container IDs and numbers with a name. Returns whether the line has the path of a cgroup.
    fn find_words(&mut self, line: &[u8]) -> bool {
        let mut rest = line;
        let mut has_cgroup_path = false;
        let mut is_access_log = false;
        // No path of a log begins before this position. Each has an underscore, which most lines lack.
        let mut other_path_end = if line.contains(&b'_') { 0 } else { line.len() };
        while let Some(start) = rest.iter().position(u8::is_ascii_alphanumeric) {
            let before = &line[..line.len() - rest.len() + start];
            rest = &rest[start..];
            let (word, after) = split_word(rest);
            let value = || number(split_word(&after[1..]).0);
            match after.first() {
                Some(b'=') if word.eq_ignore_ascii_case(b"pid") => self.reused.extend(value().and_then(pid)),
                Some(b'=') if is_name_of_cgroup_id(before, word) => {
                    self.lasting.extend(value().and_then(cgroup_id));
                }
                // The message about an OOM kill first names the cgroups that needed the memory.
                Some(b'_') if rest.starts_with(OOM_VICTIM.as_bytes()) => {
                    self.lasting.clear();
                    has_cgroup_path = true;
                }
                Some(b':') if after.starts_with(b"::/") && word == b"0" => has_cgroup_path = true,
                // An access log has the request in quotes, as in `"GET /cart HTTP/1.1"`.
                Some(b' ') if after.starts_with(b" /") && before.ends_with(b"\"") => {
                    let request = after.split(|byte| *byte == b'"').next().unwrap_or_default();
                    let is_method = word.iter().all(u8::is_ascii_uppercase);
                    is_access_log |= is_method && request.windows(6).any(|it| it == b" HTTP/");
                }
                // A log shipper adds the pod's metadata after the text of the access log.
                _ if matches!(word, b"pod" | b"k8s") => is_access_log = false,
                _ => {}
            }
            let (mut id, mut length) = identifier(rest, word).unzip();
            let mut key_start = before.len();
            // The names in the path of a log can look like keys, so only the key in its place counts.
            if (id.is_some() || word == b"log") && before.len() >= other_path_end {
                let path = path_around(line, before.len());
                other_path_end = path.end;
                if let Some((key, offset)) = key_of_log(&line[path.clone()]) {
                    (id, length, key_start) = (Some(key), Some(path.end - before.len()), path.start + offset);
                }
            }
            self.lasting.extend(id.map(|key| match key {
                LineKey::Uid(uid) if is_request_id(&line[..key_start], is_access_log) => {
                    LineKey::RequestId(uid)
                }
                key => key,
            }));
            self.lasting.truncate(MAX_KEYS);
            self.reused.truncate(MAX_KEYS);
            rest = &rest[length.unwrap_or(word.len())..];
        }
        has_cgroup_path
    }
}

/// Splits a text after its first letters and digits.
fn split_word(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| !byte.is_ascii_alphanumeric()).unwrap_or(text.len()))
}

/// Returns the longest text around a position that has only the characters of a log's path.
fn path_around(line: &[u8], position: usize) -> Range<usize> {
    let is_outside = |byte: &u8| !byte.is_ascii_alphanumeric() && !matches!(byte, b'/' | b'_' | b'-' | b'.');
    let start = line[..position].iter().rposition(is_outside).map_or(0, |outside| outside + 1);
    let length = line[position..].iter().position(is_outside).unwrap_or(line.len() - position);
    start..position + length
}

/// Returns the key in the path of a log, and where it begins.
fn key_of_log(path: &[u8]) -> Option<(LineKey, usize)> {
    // A sentence can end after the path.
    let path = str::from_utf8(path).ok()?.trim_end_matches('.');
    let (key, text) = match log_path(path)? {
        LogPath::File { pod_uid, .. } => (LineKey::Uid(pod_uid.to_owned()), pod_uid),
        LogPath::Link { container_id } => (LineKey::ContainerId(container_id.to_owned()), container_id),
        LogPath::CutLink { stem } => (LineKey::CutLink(format!("{stem}.log")), stem),
    };
    Some((key, path.rfind(text)?))
}

fn is_name_of_cgroup_id(before: &[u8], word: &[u8]) -> bool {
    ["cgroup", "cgroupid", "cgid"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
        || (word == b"id" && before.ends_with(b"cgroup_"))
}

/// Returns the UID or the container ID with which `text` begins, and its length. `word` is the first word of
/// the text.
fn identifier(text: &[u8], word: &[u8]) -> Option<(LineKey, usize)> {
    let digits = word.strip_prefix(b"pod").unwrap_or(word);
    let prefix = word.len() - digits.len();
    if digits.len() < 8 || !digits.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    let length = if digits.len() == 8 { UUID_CHARS } else { digits.len() };
    let found = str::from_utf8(text.get(prefix..prefix + length)?).ok()?;
    let key = if digits.len() == 8 || length == HASH_CHARS {
        // The systemd driver writes underscores for dashes.
        let uid = Some(found.replace('_', "-")).filter(|uid| is_uid(uid))?;
        if prefix > 0 { LineKey::PodCgroup(uid) } else { LineKey::Uid(uid) }
    } else {
        (SHORTEST_ID..=ID_CHARS).contains(&length).then(|| LineKey::ContainerId(found.to_owned()))?
    };
    Some((key, prefix + length))
}

/// Whether the UID that follows `before` is that of a request. In doubt it is a pod's, because a line without
/// a pod is better than one with a wrong pod.
fn is_request_id(before: &[u8], is_access_log: bool) -> bool {
    let recent = &before[before.len().saturating_sub(MAX_NAME_BYTES)..];
    let mut text = String::from_utf8_lossy(recent).to_ascii_lowercase();
    if is_access_log {
        return !ends_with_name_of_pod_uid(&text);
    }
    text.retain(|it| it.is_ascii_alphanumeric());
    REQUEST_ID_NAMES.iter().any(|name| text.ends_with(name))
}

/// Whether `text` ends with a name for a pod's UID, such as `poduid=`, `"uid": "` or `/var/log/pods/shop_web_`.
fn ends_with_name_of_pod_uid(text: &str) -> bool {
    let text = text.trim_end_matches(|it: char| !it.is_ascii_alphanumeric());
    let name = text.rsplit([' ', '\t', ',', ';', '?', '&', '{']).next().unwrap_or(text);
    name.contains("pod") || (name.ends_with("uid") && !name.ends_with("uuid"))
}

/// Whether a key names a pod even if that is deleted. The start of a container ID can also be a size or a
/// time.
fn names_pod(key: &LineKey) -> bool {
    match key {
        LineKey::ContainerId(id) => id.len() == ID_CHARS,
        LineKey::RequestId(_) => false,
        _ => true,
    }
}

fn pid(number: u64) -> Option<LineKey> {
    u32::try_from(number).ok().filter(|pid| (1..=MAX_PID.cast_unsigned()).contains(pid)).map(LineKey::Pid)
}

fn cgroup_id(number: u64) -> Option<LineKey> {
    (number > 0).then_some(LineKey::CgroupId(number))
}

/// Finds IP addresses, also with a port after a colon or, as in packet captures, after a dot.
fn addresses(line: &[u8]) -> impl Iterator<Item = IpAddr> {
    let runs = line.split(|byte| !byte.is_ascii_hexdigit() && !b".:".contains(byte));
    runs.filter(|run| run.len() > "::1".len()).filter_map(|run| {
        let text = str::from_utf8(run).ok()?;
        let version_4 = text.split(':').find_map(|part| {
            let end = part.match_indices('.').nth(3).map_or(part.len(), |(dot, _)| dot);
            part[..end].parse().ok()
        });
        version_4.or_else(|| text.split('.').next()?.trim_end_matches(':').parse().ok())
    })
}

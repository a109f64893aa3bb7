//! Reads a container's termination message from its message file or from the end of its log.
//!
//! The container controls the content of these files, and may replace them. So this reads at most a few KiB,
//! only from a regular file, and follows no link. A blocking thread reads, and the caller stops waiting for
//! it after a timeout.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pods_api_process::blocking::Blocking;
use pods_api_proto::runtime::v1 as cri;
use pods_api_wire::repair_text;
use rustix::fs::OFlags;

const PATH_ANNOTATION: &str = "io.kubernetes.container.terminationMessagePath";
const POLICY_ANNOTATION: &str = "io.kubernetes.container.terminationMessagePolicy";
const FALLBACK_POLICY: &str = "FallbackToLogsOnError";
const CANNOT_RUN: &str = "ContainerCannotRun";
const MAX_MESSAGE_BYTES: u64 = 4096;
const MAX_LOG_BYTES: usize = 2048;
const MAX_LOG_LINES: usize = 80;
/// Enough for [`MAX_LOG_LINES`] lines of [`MAX_LOG_BYTES`] in total, with the runtime's prefix on each line.
const MAX_RAW_LOG_BYTES: u64 = 16 << 10;

/// Joins the runtime's message and the container's own message. Omits the container's message if it cannot be
/// read within the timeout.
pub(super) async fn termination_message(status: &cri::ContainerStatus, timeout: Duration) -> String {
    let runtime_message = status.message.clone();
    if status.state != cri::ContainerState::ContainerExited as i32 {
        return runtime_message;
    }
    let file = message_file(status);
    let log = if may_use_log(status) { Some(PathBuf::from(&status.log_path)) } else { None };
    if file.is_none() && log.is_none() {
        return runtime_message;
    }

    let reading =
        Blocking::Other.run_within(timeout, move || read_own_message(file.as_deref(), log.as_deref()));
    let own_message = reading.await.unwrap_or_default();
    let messages: Vec<_> =
        [runtime_message, own_message].into_iter().filter(|message| !message.is_empty()).collect();
    messages.join(": ")
}

/// Reads the container's message file, or else the end of its log. A file that cannot be read counts as
/// empty. Blocks.
fn read_own_message(file: Option<&Path>, log: Option<&Path>) -> String {
    if let Some(file) = file
        && let Ok(message) = tail(file, MAX_MESSAGE_BYTES)
        && !message.is_empty()
    {
        return repair_text(&message).into_owned();
    }
    let Some(log) = log else { return String::new() };
    let end_of_log = tail(log, MAX_RAW_LOG_BYTES).unwrap_or_default();
    last_lines(&end_of_log)
}

/// The host's path of the container's message file. The kubelet mounts it at the path that the pod spec
/// names.
fn message_file(status: &cri::ContainerStatus) -> Option<PathBuf> {
    let path = status.annotations.get(PATH_ANNOTATION).filter(|path| !path.is_empty())?;
    let mount = status.mounts.iter().find(|mount| mount.container_path == *path)?;
    Some(PathBuf::from(&mount.host_path))
}

/// Whether the log replaces an empty message file. It does if the pod's policy says so and the container
/// failed.
fn may_use_log(status: &cri::ContainerStatus) -> bool {
    status.annotations.get(POLICY_ANNOTATION).is_some_and(|policy| policy == FALLBACK_POLICY)
        && status.exit_code != 0
        && status.reason != CANNOT_RUN
        && !status.log_path.is_empty()
}

/// Reads the last `max` bytes of a regular file.
fn tail(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    // The container may have replaced the file: NONBLOCK does not wait for the writer of a pipe, NOFOLLOW
    // rejects a link.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    let mut file = File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(max)))?;
    let mut content = Vec::new();
    file.take(max).read_to_end(&mut content)?;
    Ok(content)
}

/// The last lines of a log, without the runtime's prefixes (`TIME STREAM TAG CONTENT`).
fn last_lines(log: &[u8]) -> String {
    let lines: Vec<_> = log.strip_suffix(b"\n").unwrap_or(log).split(|byte| *byte == b'\n').collect();
    let first_kept = lines.len().saturating_sub(MAX_LOG_LINES);
    let mut bytes = Vec::new();
    for line in &lines[first_kept..] {
        let mut parts = line.splitn(4, |byte| *byte == b' ');
        // The tag `P` marks a part of a long line, which the next line continues.
        let tag = parts.nth(2);
        let is_partial = tag.is_some_and(|tag| tag.starts_with(b"P"));
        // The first line may be cut off, and is then too short.
        let Some(content) = parts.next() else { continue };
        bytes.extend_from_slice(content);
        if !is_partial {
            bytes.push(b'\n');
        }
    }

    // The text is repaired after the parts are joined, because the runtime can split a line within a letter.
    let mut text = repair_text(&bytes).into_owned();
    let start = text.ceil_char_boundary(text.len().saturating_sub(MAX_LOG_BYTES));
    text.split_off(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exited(directory: &Path, policy: &str, code: i32) -> cri::ContainerStatus {
        let path = |name: &str| directory.join(name).to_str().unwrap().to_owned();
        cri::ContainerStatus {
            state: cri::ContainerState::ContainerExited as i32,
            exit_code: code,
            annotations: [
                (PATH_ANNOTATION.to_owned(), "/dev/termination-log".to_owned()),
                (POLICY_ANNOTATION.to_owned(), policy.to_owned()),
            ]
            .into(),
            mounts: vec![cri::Mount {
                container_path: "/dev/termination-log".to_owned(),
                host_path: path("message"),
                ..Default::default()
            }],
            log_path: path("log"),
            ..Default::default()
        }
    }

    fn message(status: &cri::ContainerStatus) -> String {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(termination_message(status, Duration::from_secs(5)))
    }

    #[test]
    fn log_replaces_an_empty_message_file_after_a_failure() {
        let directory = tempfile::tempdir().unwrap();
        let write =
            |name: &str, content: &[u8]| std::fs::write(directory.path().join(name), content).unwrap();
        let status = |policy, code| exited(directory.path(), policy, code);
        assert_eq!(message(&status("File", 1)), "", "neither file exists");
        write("log", b"2026-01-01T00:00:00Z stderr P half \n2026-01-01T00:00:00Z stderr F line\n");
        assert_eq!(message(&status("File", 1)), "");
        assert_eq!(message(&status(FALLBACK_POLICY, 0)), "");
        assert_eq!(message(&status(FALLBACK_POLICY, 1)), "half line\n");
        let cannot_run = cri::ContainerStatus { reason: CANNOT_RUN.to_owned(), ..status(FALLBACK_POLICY, 1) };
        assert_eq!(message(&cannot_run), "");
        write("message", b"out of ideas");
        assert_eq!(message(&status(FALLBACK_POLICY, 1)), "out of ideas");
        let both = cri::ContainerStatus { message: "oops".to_owned(), ..status("File", 0) };
        assert_eq!(message(&both), "oops: out of ideas");
        let running = cri::ContainerStatus { state: cri::ContainerState::ContainerRunning as i32, ..both };
        assert_eq!(message(&running), "oops");
    }

    #[test]
    fn only_the_end_of_a_regular_file_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("message");
        std::fs::write(&file, [vec![b'a'; 10_000], vec![b'z'; 4096]].concat()).unwrap();
        assert_eq!(message(&exited(directory.path(), "File", 1)), "z".repeat(4096));
        let secret = directory.path().join("secret");
        std::fs::rename(&file, &secret).unwrap();
        std::os::unix::fs::symlink(&secret, &file).unwrap();
        assert_eq!(message(&exited(directory.path(), "File", 1)), "");
        std::fs::remove_file(&file).unwrap();
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &file,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
            0,
        )
        .unwrap();
        assert_eq!(message(&exited(directory.path(), "File", 1)), "");
    }

    #[test]
    fn log_is_limited_by_lines_and_bytes() {
        let line = |content: &str| format!("2026-01-01T00:00:00Z stdout F {content}\n");
        let many: String = (0..200).map(|number| line(&number.to_string())).collect();
        let text = last_lines(many.as_bytes());
        assert_eq!((text.lines().count(), text.lines().next()), (80, Some("120")));
        let long = last_lines(line(&"ä".repeat(5_000)).as_bytes());
        assert!(long.len() <= MAX_LOG_BYTES && long.starts_with('ä'));
        assert_eq!(last_lines(b"cut off"), "");
        assert_eq!(last_lines(b"T stdout P \xc3\nT stdout F \xa4\xff\n"), "ä\u{fffd}\n");
    }
}

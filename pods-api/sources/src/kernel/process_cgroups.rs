//! Reads the cgroups of a process, even if its first thread has exited.
//!
//! `/proc/PID/cgroup` shows the cgroups of the first thread. In a v1 hierarchy, the kernel shows `/` for a
//! thread that is exiting, even if other threads of the process continue to run. So a process in a pod could
//! exit its first thread to look like a process of the host.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use pods_api_core::cgroup::path::ProcLine;
use pods_api_core::pod::Pid;
use procfs::FromRead as _;
use procfs::process::{Stat, StatFlags};

/// The maximum length of a file. It has one line for each hierarchy, with a path of at most PATH_MAX.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// The maximum number of threads that are tried. A process could start thousands of threads that exit during
/// the read.
const MAX_THREADS: usize = 32;

/// Reads the cgroups of a process, one line for each hierarchy. Returns `None` if they cannot be read, or if
/// all threads exit during the read.
pub(super) fn read(process: Pid) -> Option<String> {
    let text = read_file(&Path::new("/proc").join(process.to_string()))?;
    if may_be_of_exiting_thread(&text) { read_of_running_thread(process) } else { Some(text) }
}

/// Reads the cgroups of a process that has ended, and that its parent has not reaped yet. Returns the texts
/// that can name its pod, the better one first.
///
/// A zombie keeps its cgroup of v2. The v1 hierarchies no longer show it, so there the cgroups of its parent
/// count: a zombie lasts only if its parent does not reap it, which the runtime does at once.
pub(super) fn read_of_zombie(process: Pid) -> Vec<String> {
    let directory = Path::new("/proc").join(process.to_string());
    let Some(own) = read_file(&directory) else { return Vec::new() };
    // The kernel marks a cgroup that has been removed.
    let mut texts = vec![own.replace(" (deleted)\n", "\n")];
    if may_be_of_exiting_thread(&own)
        && let Ok(stat) = Stat::from_file(directory.join("stat"))
        && let Some(parent) = Pid::new(stat.ppid)
        && let Some(of_parent) = read(parent)
    {
        texts.push(of_parent);
    }
    texts
}

/// Whether a process has a thread that is not exiting.
pub(super) fn is_running(process: Pid) -> bool {
    let Ok(entries) = std::fs::read_dir(format!("/proc/{process}/task")) else { return false };
    let mut threads = entries.take(MAX_THREADS).filter_map(Result::ok);
    threads.any(|thread| stat_if_running(&thread.path()).is_some())
}

/// Whether the thread may have been exiting while the kernel wrote these lines. In this case, at least the
/// last line of a v1 hierarchy has the path `/`.
fn may_be_of_exiting_thread(text: &str) -> bool {
    let mut lines = text.lines().rev().filter_map(ProcLine::parse);
    lines.find(|line| line.hierarchy != 0).is_some_and(|line| line.path == "/")
}

/// Reads the cgroups of a thread that runs before and after the read.
fn read_of_running_thread(process: Pid) -> Option<String> {
    let directory = PathBuf::from(format!("/proc/{process}/task"));
    let threads = std::fs::read_dir(&directory).ok()?.take(MAX_THREADS).filter_map(Result::ok);
    for entry in threads {
        let thread = entry.path();
        let is_first = thread == directory.join(process.to_string());
        let Some(start_before) = start_if_running(&thread, is_first) else { continue };
        let Some(text) = read_file(&thread) else { continue };
        if start_if_running(&thread, is_first) == Some(start_before) {
            return Some(text);
        }
    }
    None
}

/// Returns the start time of a thread. Returns `None` if the thread is exiting.
///
/// If another thread executes a program, it takes over the ID and the start time of the first thread. So the
/// first thread can seem to run before and after the read, although it has exited in between. This returns
/// `None` for the first thread unless it is the only one.
fn start_if_running(thread: &Path, is_first: bool) -> Option<u64> {
    let stat = stat_if_running(thread)?;
    if is_first && stat.num_threads != 1 {
        return None;
    }
    Some(stat.starttime)
}

/// Reads the status of a thread. `None` if the thread is exiting or gone.
fn stat_if_running(thread: &Path) -> Option<Stat> {
    let stat = Stat::from_file(thread.join("stat")).ok()?;
    let is_exiting = StatFlags::from_bits_retain(stat.flags).contains(StatFlags::PF_EXITING);
    if is_exiting { None } else { Some(stat) }
}

fn read_file(directory: &Path) -> Option<String> {
    // The usual length. Without it, the text would be read in pieces of 32 bytes.
    let mut text = String::with_capacity(1024);
    let file = File::open(directory.join("cgroup")).ok()?;
    let length = file.take(MAX_FILE_BYTES).read_to_string(&mut text).ok()?;
    // Reject a longer file, because the rest could contain a pod.
    ((length as u64) < MAX_FILE_BYTES).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_path_in_v1_can_be_that_of_an_exiting_thread() {
        for (text, expected) in [
            ("2:cpu:/\n1:name=systemd:/\n0::/kubepods/podx\n", true),
            // The thread exited while the kernel wrote the lines.
            ("2:cpu:/kubepods/podx\n1:name=systemd:/\n", true),
            ("2:cpu:/\n1:name=systemd:/system.slice/sshd.service\n0::/\n", false),
            ("0::/\n", false),
            ("", false),
        ] {
            assert_eq!(may_be_of_exiting_thread(text), expected, "{text}");
        }
    }

    #[test]
    fn cgroups_are_read_from_any_running_thread() {
        let (stop, stopped) = std::sync::mpsc::channel::<()>();
        let other = std::thread::spawn(move || stopped.recv().is_err());
        let own = Pid::new(std::process::id().cast_signed()).unwrap();
        assert_eq!(read_of_running_thread(own), read(own));
        assert!(read(own).is_some());
        drop(stop);
        assert!(other.join().unwrap());
    }
}

//! Reads the capabilities of a server.

use procfs::process::Process;
use rustix::thread::CapabilitySet;

use crate::harness::Server;

/// Checks that each thread has exactly these capabilities, cannot get others, and has a seccomp filter.
#[track_caller]
pub(crate) fn assert_keeps_only(server: &Server, kept: CapabilitySet) {
    let tasks = Process::new(server.pid().cast_signed()).unwrap().tasks().unwrap();
    let threads: Vec<_> = tasks.map(|task| task.unwrap().status().unwrap()).collect();
    assert!(threads.len() > 3, "workers, store, manifest and control");
    for thread in threads {
        let sets =
            [thread.capprm, thread.capeff, thread.capbnd.unwrap()].map(CapabilitySet::from_bits_retain);
        assert_eq!(sets, [kept; 3], "{}", thread.name);
        assert_eq!(thread.seccomp, Some(libc::SECCOMP_MODE_FILTER), "{}", thread.name);
        assert_eq!(
            (thread.capinh, thread.capamb, thread.nonewprivs),
            (0, Some(0), Some(1)),
            "{}",
            thread.name
        );
    }
}

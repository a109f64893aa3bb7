//! A filter applies to the thread that installs it, so each test confines a thread of its own.

use std::backtrace::Backtrace;
use std::net::ToSocketAddrs as _;
use std::process::Command;
use std::thread;

use libc::{EPERM, c_long};
use pods_api_testnode::{Need, can_run};
use rustix::thread::set_no_new_privs;

use super::*;

fn in_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    let with_no_new_privs = || {
        set_no_new_privs(true).unwrap();
        work()
    };
    thread::scope(|scope| scope.spawn(with_no_new_privs).join().unwrap())
}

fn confined<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    in_thread(|| {
        confine().unwrap();
        work()
    })
}

/// Makes a call whose other arguments are zero, and returns its error.
fn error_of(call: c_long, first: c_long, second: c_long) -> Option<i32> {
    // SAFETY: the callers pass no address, and no descriptor that exists.
    let result = unsafe { libc::syscall(call, first, second, 0, 0, 0, 0) };
    (result < 0).then(|| io::Error::last_os_error().raw_os_error().unwrap())
}

/// Gives the calling thread a filter that refuses one call, as the profile of a container could.
fn refuse(call: c_long) {
    let refused = SeccompAction::Errno(EPERM as u32);
    let architecture = env::consts::ARCH.try_into().unwrap();
    let filter = SeccompFilter::new([(call, Vec::new())].into(), SeccompAction::Allow, refused, architecture);
    load(&filter.unwrap().try_into().unwrap(), 0).unwrap();
}

#[test]
fn new_ring_is_refused() {
    if !can_run(&[Need::IoUring]) {
        return;
    }
    let create = || io_uring::IoUring::new(1).map(drop).map_err(|error| error.raw_os_error());
    assert_eq!(in_thread(create), Ok(()));
    assert_eq!(confined(create), Err(Some(EPERM)));
}

#[test]
fn other_processes_cannot_be_traced() {
    let trace_child = || {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let error = error_of(libc::SYS_ptrace, libc::PTRACE_SEIZE.into(), child.id().into());
        child.kill().unwrap();
        child.wait().unwrap();
        error
    };
    assert_eq!(in_thread(trace_child), None);
    assert_eq!(confined(trace_child), Some(EPERM));

    for call in [libc::SYS_process_vm_readv, libc::SYS_process_vm_writev] {
        let transfer_nothing = || error_of(call, std::process::id().into(), 0);
        assert_eq!(in_thread(transfer_nothing), None);
        assert_eq!(confined(transfer_nothing), Some(EPERM));
    }
}

#[test]
fn calls_with_conditions_are_refused_with_other_arguments() {
    const IORING_REGISTER_PERSONALITY: c_long = 9;
    // The kernel itself rejects each of these as invalid, so none has an effect.
    let invalid_clone = c_long::from(libc::CLONE_THREAD);
    let socket = |family: libc::c_int| error_of(libc::SYS_socket, family.into(), -1);
    confined(|| {
        assert_eq!(error_of(libc::SYS_clone, invalid_clone, 0), Some(libc::EINVAL));
        assert_eq!(
            error_of(libc::SYS_clone, invalid_clone | c_long::from(libc::CLONE_NEWUSER), 0),
            Some(EPERM)
        );
        assert_eq!(error_of(libc::SYS_clone3, 0, 0), Some(libc::ENOSYS));
        assert_eq!(SOCKET_FAMILIES.map(socket), [Some(libc::EINVAL); 4]);
        assert_eq!([libc::AF_PACKET, libc::AF_VSOCK, libc::AF_ALG].map(socket), [Some(EPERM); 3]);
        assert_eq!(error_of(libc::SYS_io_uring_register, -1, IORING_REGISTER_PERSONALITY), Some(EPERM));
    });
}

#[test]
fn threads_programs_names_files_and_backtraces_work() {
    let directory = tempfile::tempdir().unwrap();
    confined(|| {
        thread::spawn(|| ()).join().unwrap();
        let plugin = Command::new("sh").args(["-ec", "cd /; echo token | timeout 60 cat"]).output().unwrap();
        assert_eq!((&*plugin.stdout, &*plugin.stderr), (&b"token\n"[..], &b""[..]));
        assert!("localhost:443".to_socket_addrs().unwrap().all(|address| address.ip().is_loopback()));
        std::fs::write(directory.path().join("new"), "pods").unwrap();
        std::fs::rename(directory.path().join("new"), directory.path().join("saved")).unwrap();
        assert!(Backtrace::force_capture().to_string().contains("backtraces_work"));
    });
}

#[test]
fn inherited_filter_is_enough_if_it_refuses_another_one() {
    let check = in_thread(|| {
        refuse(libc::SYS_seccomp);
        Filters::install(true).unwrap().check()
    });
    assert_eq!(check.state, CheckState::Ok);
    assert!(check.detail.contains("systemd; the server has none of its own"), "{}", check.detail);

    let check = in_thread(|| {
        refuse(libc::SYS_ptrace);
        Filters::install(true).unwrap().check()
    });
    assert!(check.detail.starts_with("the server's own filter, and "), "{}", check.detail);
}

#[test]
fn server_without_any_filter_does_not_start() {
    // Without `no_new_privs` and capabilities, the kernel installs no filter.
    let outcome = thread::spawn(|| {
        let none = rustix::thread::CapabilitySet::empty();
        let sets = rustix::thread::CapabilitySets { effective: none, permitted: none, inheritable: none };
        rustix::thread::set_capabilities(None, sets).unwrap();
        Filters::install(true)
    });
    // In a container, the tests themselves have a filter.
    assert_eq!(outcome.join().unwrap().is_ok(), pods_api_net::transport::has_seccomp_filter());
}

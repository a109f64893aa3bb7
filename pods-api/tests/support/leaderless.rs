//! A process that continues to run after its first thread has exited.
//!
//! The process is the test binary, started with the environment variable [`VARIABLE`]. Before `main`, its
//! first thread starts another thread, and then exits with a system call: the standard library has no
//! function for this.

use std::io::Read as _;
use std::process::Command;

use crate::harness::{TIMEOUT, eventually};
use crate::support::access::connect_if_asked;

const VARIABLE: &str = "PODS_API_TEST_LEADERLESS";

/// Returns the command that starts the process. It runs until its standard input is closed. With the
/// variables of [`connect_if_asked`], it first connects to a server.
pub(crate) fn command() -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(VARIABLE, "1");
    command
}

/// Waits until the first thread has exited. The kernel then shows it as a zombie.
pub(crate) fn wait_for(process: u32) {
    let status = format!("/proc/{process}/status");
    eventually("the first thread to end", TIMEOUT, || {
        std::fs::read_to_string(&status).unwrap().contains("State:\tZ").then_some(())
    });
}

extern "C" fn before_main() {
    if std::env::var_os(VARIABLE).is_none() {
        return;
    }
    std::thread::spawn(|| {
        connect_if_asked();
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
    // SAFETY: this ends only the current thread, which holds no lock. The other thread uses nothing on its
    // stack.
    unsafe { libc::syscall(libc::SYS_exit, 0) };
}

#[used]
// SAFETY: the C library calls the functions in this section before `main`, on the first thread. The function
// uses only parts of the standard library that work before `main`: the environment, threads and standard
// input.
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = before_main;

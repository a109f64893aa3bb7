//! A process with several threads, which end in a chosen way.
//!
//! The process is the test binary, started with the environment variable [`VARIABLE`]. It ends before `main`.

use std::os::unix::process::CommandExt as _;
use std::thread;

pub(crate) const VARIABLE: &str = "PODS_API_TEST_THREADS";
/// One of many threads ends the process with the code 21.
pub(crate) const ONE_OF_MANY: &str = "one-of-many";
/// The first thread exits with 3. Then another one ends the process with the code 22.
pub(crate) const LEADER_FIRST: &str = "leader-first";
/// The first thread exits with 3, and then the other one with 5. The exit code depends on the kernel.
pub(crate) const ONE_BY_ONE: &str = "one-by-one";
/// Another thread than the first one executes a program, which exits with 23.
pub(crate) const EXECUTES: &str = "executes";

fn exit_thread(code: i32) {
    // SAFETY: this ends only the current thread, which holds no lock. No other thread uses anything on its
    // stack.
    unsafe { libc::syscall(libc::SYS_exit, code) };
}

fn after_leader(then: fn()) {
    thread::spawn(move || {
        crate::leaderless::wait_for(std::process::id());
        then();
    });
    exit_thread(3);
}

extern "C" fn before_main() {
    let wait = || loop {
        thread::park();
    };
    match std::env::var(VARIABLE).as_deref() {
        Ok(ONE_OF_MANY) => {
            (0..8).for_each(|_| drop(thread::spawn(wait)));
            thread::spawn(|| std::process::exit(21));
            wait();
        }
        Ok(EXECUTES) => {
            thread::spawn(|| std::process::Command::new("sh").args(["-c", "exit 23"]).exec());
            wait();
        }
        Ok(LEADER_FIRST) => after_leader(|| std::process::exit(22)),
        Ok(ONE_BY_ONE) => after_leader(|| exit_thread(5)),
        _ => {}
    }
}

#[used]
// SAFETY: as in `leaderless`.
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = before_main;

//! A test that is killed leaves no server behind.

use std::os::unix::process::ExitStatusExt as _;
use std::thread;

use rustix::process::Signal;

use crate::harness::Setup;

#[test]
fn server_ends_with_the_thread_that_started_it() {
    for wrapper in [&[][..], &["env"]] {
        let started = thread::spawn(|| Setup::new().within(wrapper).start());
        assert_eq!(started.join().unwrap().wait().signal(), Some(Signal::KILL.as_raw()));
    }
}

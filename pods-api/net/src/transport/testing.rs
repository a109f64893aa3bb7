//! Runs parts of tests in processes of their own: those that change the process (umask, file limit, seccomp)
//! or that the test kills.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::sleep::{POLL_VARIABLE, TEST_POLLS};

const DIRECTORY: &str = "PODS_API_TEST_DIRECTORY";

/// A process that runs one test function, which is marked `#[ignore]`. Dropping this kills the process.
pub(crate) struct Helper(Child);

impl Helper {
    /// Starts a process for the test `name`, which is its full path without the crate.
    pub(crate) fn start(name: &str, directory: &Path) -> Self {
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", name, "--ignored", "--nocapture", "--test-threads=1"])
            .env(DIRECTORY, directory)
            .envs(TEST_POLLS.get().then_some((POLL_VARIABLE, "1")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self(child)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Waits for a line of output that contains `text`.
    #[track_caller]
    pub(crate) fn wait_for(&mut self, text: &str) {
        let output = self.0.stdout.as_mut().unwrap();
        let mut seen = String::new();
        for line in BufReader::with_capacity(1, output).lines() {
            let line = line.unwrap();
            if line.contains(text) {
                return;
            }
            seen.push_str(&line);
            seen.push('\n');
        }
        let mut errors = String::new();
        let _ = self.0.stderr.as_mut().unwrap().read_to_string(&mut errors);
        panic!("the helper ended without saying {text:?}:\n{seen}{errors}");
    }

    /// Lets the test end, and checks that it has passed.
    #[track_caller]
    pub(crate) fn passes(mut self) {
        drop(self.0.stdin.take());
        let mut output = String::new();
        let _ = self.0.stdout.as_mut().unwrap().read_to_string(&mut output);
        let _ = self.0.stderr.as_mut().unwrap().read_to_string(&mut output);
        assert!(self.0.wait().unwrap().success() && output.contains("1 passed"), "{output}");
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// For helper processes: returns the directory that the test has passed.
pub(crate) fn helper_directory() -> std::path::PathBuf {
    std::env::var_os(DIRECTORY).expect("helper tests are started by other tests").into()
}

/// For helper processes: waits until the test drops this helper or calls [`Helper::passes`].
pub(crate) fn wait_for_the_test() {
    let _ = std::io::stdin().read(&mut [0]);
}

/// Makes a system call fail with EPERM in all threads of this process, like the seccomp profile of a
/// container. This cannot be undone.
#[allow(unsafe_code, reason = "no safe interface to seccomp exists")]
pub(crate) fn refuse(call: libc::c_long) {
    let statement = |code: u32, value: u32, jump_true, jump_false| libc::sock_filter {
        code: code as u16,
        jt: jump_true,
        jf: jump_false,
        k: value,
    };
    // Offset 0 of struct seccomp_data is the system call's number.
    let filter = [
        statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, call as u32, 0, 1),
        statement(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32, 0, 0),
        statement(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0, 0),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    rustix::thread::set_no_new_privs(true).unwrap();
    // SAFETY: the program and its filter exist until the call returns, and the kernel copies them.
    let result = unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            libc::SECCOMP_FILTER_FLAG_TSYNC,
            &raw const program,
        )
    };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}

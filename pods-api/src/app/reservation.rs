//! The thread `reservation`, which reads the CPU request and decides in each period whether the threads of
//! calls and exits run first. Also the check `reservation`. See [`pods_api_base::util::reservation`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pods_api_base::util::reservation::{
    self, Allowance, Decision, Millicores, PERIOD, Reading, Refusal, ReservedThreads, process_cpu_time,
};
use pods_api_base::util::supervisor::spawn_thread;
use pods_api_base::util::{lock, small_file};
use pods_api_core::service::{CheckState, ReadinessCheck};
use rustix::io::Errno;
use rustix::thread::{CapabilitySet, capabilities, sched_getaffinity};
use tracing::info;

use super::status_view::check;

/// What the thread `reservation` has last decided.
pub(super) struct CpuReservation {
    threads: &'static ReservedThreads,
    /// Written by that thread, and read by those that report the status.
    report: Mutex<Report>,
}

#[derive(Debug, Clone, Default)]
struct Report {
    state: State,
    used_up_for: Duration,
}

#[derive(Debug, Clone, Default)]
enum State {
    #[default]
    Starting,
    /// The request is not known, for this reason.
    NoRequest(String),
    Decided(Reading, Decision),
}

impl CpuReservation {
    /// Starts the thread. The threads that should run first must start afterwards.
    pub(super) fn start(request_file: PathBuf) -> io::Result<Arc<Self>> {
        let this = Arc::new(Self { threads: reservation::enable()?, report: Mutex::default() });
        let shared = this.clone();
        spawn_thread("reservation", move || shared.run(&request_file))?;
        Ok(this)
    }

    /// If this thread is late, the others reach their limit and leave the policy. So it needs no reservation.
    fn run(&self, request_file: &Path) {
        let mut allowance = Allowance::new(Instant::now(), process_cpu_time());
        let mut logged_problem = None;
        loop {
            std::thread::sleep(PERIOD);
            let request = read_request(request_file);
            let reading = Reading {
                at: Instant::now(),
                used: process_cpu_time(),
                request: request.clone().unwrap_or_default(),
                threads: self.threads.count() as u32,
                cpus: sched_getaffinity(None).map_or(1, |cpus| cpus.count()),
            };
            let decision = allowance.decide(reading);
            self.threads.apply(decision);

            let state = request.map_or_else(State::NoRequest, |_| State::Decided(reading, decision));
            let problem = problem(&state, &self.threads.refusals());
            *lock(&self.report) = Report { state, used_up_for: allowance.used_up_for() };
            if problem != logged_problem {
                match &problem {
                    Some(problem) => info!(problem, "calls and exits do not run before other pods"),
                    None => info!("calls and exits can run before other pods again"),
                }
                logged_problem = problem;
            }
        }
    }

    /// For how long the server has used its request or more.
    pub(super) fn used_up_for(&self) -> Duration {
        lock(&self.report).used_up_for
    }

    /// Says whether the threads run first, and why. It is never degraded, because no answer is wrong or
    /// missing.
    pub(super) fn check(&self) -> ReadinessCheck {
        let state = lock(&self.report).state.clone();
        check("reservation", CheckState::Ok, describe(&state, &self.threads.refusals()))
    }
}

/// Reads a file of the downward API, whose divisor is `1m`.
fn read_request(file: &Path) -> Result<Millicores, String> {
    let text = small_file::check_size(file)
        .and_then(|()| std::fs::read_to_string(file))
        .map_err(|error| format!("cannot read {} (--cpu-request-file): {error}", file.display()))?;
    let number = text.trim_start_matches('\u{feff}').trim();
    number.parse().map(Millicores).map_err(|_| {
        format!("{} (--cpu-request-file) must have only the number of millicores, such as 50", file.display())
    })
}

fn describe(state: &State, refusals: &[Refusal]) -> String {
    if let Some(problem) = problem(state, refusals) {
        return format!("not used: {problem}");
    }
    let State::Decided(reading, decision) = state else {
        return "not used yet: the server has just started".to_owned();
    };

    let covered = reading.covered_request();
    let share = if covered == reading.request {
        format!("its CPU request of {covered}")
    } else {
        format!("{covered}, the most of its CPU request of {} that it can reserve here", reading.request)
    };
    match decision {
        Decision::First(_) => {
            format!("calls and exits run before other pods while the server uses less than {share}")
        }
        Decision::UsedUp | Decision::Off => {
            format!("calls and exits wait for a CPU like other pods until the server uses less than {share}")
        }
    }
}

/// Says what keeps the threads from running first, however little the server uses.
fn problem(state: &State, refusals: &[Refusal]) -> Option<String> {
    let reading = match state {
        State::Starting => return None,
        State::NoRequest(reason) => return Some(reason.clone()),
        State::Decided(reading, _) => reading,
    };
    if reading.request == Millicores(0) {
        return Some("the CPU request is zero; set resources.requests.cpu".to_owned());
    }
    if reading.covered_request() == Millicores(0) && reading.threads > 0 {
        return Some("the CPUs are too few to reserve time for each thread; lower --workers".to_owned());
    }

    let has_capability =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::SYS_NICE));
    let reason = explain(*refusals.first()?, has_capability);
    Some(format!(
        "the kernel refuses {} of {} threads, which try again later: {reason}",
        refusals.len(),
        reading.threads
    ))
}

fn explain(refusal: Refusal, has_capability: bool) -> String {
    match refusal {
        _ if !has_capability => "the server lacks CAP_SYS_NICE".to_owned(),
        Refusal::Timer(error) => {
            format!("{error}; the seccomp profile must allow timer_create, timer_settime and timer_delete")
        }
        Refusal::Policy(Errno::BUSY) => {
            "other threads have reserved the CPU time that the kernel grants to SCHED_DEADLINE".to_owned()
        }
        Refusal::Policy(Errno::PERM) => "SCHED_DEADLINE is only for a process that may run on all CPUs, which the \
             static policy of the CPU manager prevents, and that is in no user namespace; the seccomp profile must \
             also allow sched_setattr"
            .to_owned(),
        Refusal::Policy(error) => format!("sched_setattr has failed: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(request: u32, used_millis: u64) -> State {
        let start = Instant::now();
        let used = Duration::from_millis(used_millis);
        let reading = Reading { at: start + PERIOD, used, request: Millicores(request), threads: 5, cpus: 2 };
        State::Decided(reading, Allowance::new(start, Duration::ZERO).decide(reading))
    }

    #[test]
    fn check_says_which_policy_holds_and_why() {
        for (state, text) in [
            (State::Starting, "not used yet"),
            (decided(50, 1), "run before other pods while the server uses less than its CPU request of 50m"),
            (
                decided(50, 60),
                "wait for a CPU like other pods until the server uses less than its CPU request",
            ),
            (decided(2_000, 1), "less than 145m, the most of its CPU request of 2000m that it can reserve"),
            (decided(0, 1), "not used: the CPU request is zero"),
        ] {
            let detail = describe(&state, &[]);
            assert!(detail.contains(text), "{detail}");
        }
        let detail = describe(&decided(50, 1), &[Refusal::Policy(Errno::BUSY); 2]);
        assert!(detail.starts_with("not used: the kernel refuses 2 of 5 threads"), "{detail}");
    }

    #[test]
    fn refusal_names_its_cause() {
        assert!(explain(Refusal::Policy(Errno::PERM), false).contains("lacks CAP_SYS_NICE"));
        assert!(explain(Refusal::Policy(Errno::PERM), true).contains("CPU manager"));
        assert!(explain(Refusal::Policy(Errno::BUSY), true).contains("other threads have reserved"));
        assert!(explain(Refusal::Timer(Errno::PERM), true).contains("timer_create"));
    }

    #[test]
    fn request_is_read_as_the_kubelet_or_an_editor_writes_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &[u8]| {
            std::fs::write(file.path(), text).unwrap();
            read_request(file.path())
        };
        for text in ["50", "50\n", "\u{feff} 50\r\n"] {
            assert_eq!(read(text.as_bytes()), Ok(Millicores(50)), "{text:?}");
        }
        for text in ["", "50m", "0.05", "-1", "99999999999"] {
            assert!(read(text.as_bytes()).unwrap_err().contains("such as 50"), "{text:?}");
        }
        assert!(read(b"\xff\xfe5\x000\x00").unwrap_err().contains("UTF-8"));
        assert!(read_request(&file.path().with_extension("missing")).unwrap_err().contains("No such file"));
    }
}

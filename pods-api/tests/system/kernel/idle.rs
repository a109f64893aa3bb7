//! A server that sleeps does not count as waiting for I/O.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

use procfs::{CurrentSI as _, FromRead as _, IoPressure, KernelStats, KernelVersion};
use tonic::Code;

use crate::cgroups::Cgroups;
use crate::harness::{Need, Setup, can_run};
use crate::raw::{LIST, RawClient, WATCH};

#[test]
fn sleeping_workers_add_no_iowait_and_no_io_pressure() {
    let has_ring = KernelVersion::current().unwrap() >= KernelVersion::new(6, 0, 0);
    if !can_run(&[Need::Cgroups]) || (has_ring && !can_run(&[Need::IoUring])) {
        return;
    }
    let cgroups = Cgroups::new();
    // The second server sleeps as on an older kernel.
    let servers =
        [&[][..], &["env", "PODS_API_TEST_RING_POLL=1"]].map(|wrapper| Setup::new().within(wrapper).start());
    let mut clients = servers.each_ref().map(|server| {
        server.wait_for_report(if has_ring { "transport ok: io_uring;" } else { "epoll" });
        fs::write(cgroups.root().join("cgroup.procs"), server.pid().to_string()).unwrap();
        [(); 2].map(|()| {
            let mut client = RawClient::connect(&server.socket());
            let stream = client.call(WATCH, &[], &[]);
            client.read_until(&[stream], 1, &mut HashMap::new());
            client
        })
    });
    // The pressure of the cgroup includes all iowait of its threads. The kernel reports iowait only for the
    // whole machine, so it is that of the servers only if there is no disk, as in `cargo xtask vm`.
    let has_disk = fs::read_dir("/sys/block").unwrap().next().is_some();
    let waited_seconds = || {
        let pressure = IoPressure::from_file(cgroups.root().join("io.pressure")).unwrap().some.total;
        let iowait = KernelStats::current().unwrap().total.iowait_ms().unwrap();
        [pressure as f64 / 1e6, if has_disk { 0.0 } else { iowait as f64 / 1e3 }]
    };
    for makes_calls in [false, true] {
        let (start, before) = (Instant::now(), waited_seconds());
        for _ in 0..30 {
            for [client, _] in clients.iter_mut().filter(|_| makes_calls) {
                assert_eq!(client.run(LIST, &[], &[]).code(), Code::Ok);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        for ((name, after), before) in ["I/O pressure", "iowait"].iter().zip(waited_seconds()).zip(before) {
            let percent = 100.0 * (after - before) / start.elapsed().as_secs_f64();
            assert!(percent < 1.0, "{name} is {percent:.1}%; with calls: {makes_calls}");
        }
    }
}

//! Tests of the reasons for which the eBPF programs cannot be loaded. The server then runs without them, and
//! reports the reason in one line.

use super::can_load;
use crate::harness::{Server, Setup};

/// Prepares a server that a shell script starts in a new mount namespace, with a bpf file system of its own
/// for the pins. The script ends with `exec "$@"`. Returns `None` if this machine cannot load the programs.
#[track_caller]
fn setup(script: &str) -> Option<Setup> {
    let script = format!("mount -t bpf bpf /sys/fs/bpf && {{ {script}; }}");
    let wrapper = ["unshare", "--mount", "--propagation", "private", "sh", "-c", &script, "sh"];
    can_load().then(|| Setup::new().within(&wrapper))
}

/// Starts the server of [`setup`].
#[track_caller]
fn start(script: &str) -> Option<Server> {
    Some(setup(script)?.argument("--ebpf=auto").start())
}

/// Returns the state of eBPF in the readiness report. Checks that the log, the metric and `doctor` agree with
/// it. `label` is the state in the metric.
#[track_caller]
fn ebpf_state(server: &Server, label: &str) -> String {
    let (code, report) = server.http("/readyz?verbose");
    assert_eq!(code, 200, "the server works without eBPF: {report}");
    let lines: Vec<_> = report.lines().filter(|line| line.starts_with("[+]ebpf ok: ")).collect();
    assert_eq!(lines.len(), 1, "{report}");
    let state = lines[0].trim_start_matches("[+]ebpf ok: ").to_owned();
    let metric = format!("pods_api_kernel_ebpf_info{{state=\"{label}\"}} 1");
    let (_, metrics) = server.http("/metrics");
    assert!(metrics.contains(&metric), "{metrics}");
    if let Some(reason) = state.strip_prefix("not used: ") {
        let until_restart = reason.strip_suffix(" (checked only at the start)");
        assert_eq!(until_restart.is_none(), label == "off", "{reason}");
        let reason = until_restart.unwrap_or(reason);
        server.wait_for_log(reason);
        let logged = server.log().lines().filter(|line| line.contains(reason)).count();
        assert_eq!(logged, 1, "{}", server.log());
        let doctor = server.client_of_admin(&["doctor"]);
        assert!(String::from_utf8_lossy(&doctor.stdout).contains(reason));
    }
    state
}

#[test]
fn missing_capabilities_are_reported() {
    let Some(server) = start("exec setpriv --bounding-set=-sys_admin,-bpf,-perfmon \"$@\"") else { return };
    let state = ebpf_state(&server, "capability");
    assert!(state.contains("CAP_BPF and CAP_PERFMON are missing"), "{state}");
}

#[test]
fn missing_btf_is_reported() {
    let Some(server) = start("mount -t tmpfs none /sys/kernel/btf && exec \"$@\"") else { return };
    let state = ebpf_state(&server, "btf");
    assert!(state.contains("/sys/kernel/btf/vmlinux is absent"), "{state}");
}

#[test]
fn invalid_btf_is_reported() {
    let Some(server) = start(
        "mount -t tmpfs none /sys/kernel/btf && head -c 100000 /dev/urandom > /sys/kernel/btf/vmlinux && exec \"$@\"",
    ) else {
        return;
    };
    let state = ebpf_state(&server, "btf");
    assert!(state.contains("has an unknown format"), "{state}");
}

#[test]
fn lockdown_is_reported() {
    let Some(server) = start(
        "mount -t tmpfs none /sys/kernel/security && \
         echo 'none integrity [confidentiality]' > /sys/kernel/security/lockdown && exec \"$@\"",
    ) else {
        return;
    };
    let state = ebpf_state(&server, "lockdown");
    assert!(state.contains("boot with lockdown=integrity"), "{state}");
}

#[test]
fn missing_cgroup2_hierarchy_is_reported() {
    if !can_load() {
        return;
    }
    let mount = pods_api_testnode::cgroups::mount().unwrap();
    let Some(server) = start(&format!("umount -R -l {} && exec \"$@\"", mount.display())) else { return };
    let state = ebpf_state(&server, "cgroup_v1");
    assert!(state.contains("pure cgroup v1"), "{state}");
}

#[test]
fn tracefs_is_not_needed() {
    let script = "for each in /sys/kernel/tracing /sys/kernel/debug; do umount -l $each 2>/dev/null; done; exec \"$@\"";
    let Some(server) = start(script) else { return };
    let state = ebpf_state(&server, "attached");
    assert!(state.starts_with("attached"), "{state}");
}

#[test]
fn small_memory_limit_for_locked_pages_is_raised_or_not_needed() {
    // Before Linux 5.11, maps count towards this limit. `cargo xtask vm --kernel 5.10` tests this.
    let Some(server) = start("ulimit -l 64 && exec \"$@\"") else { return };
    let state = ebpf_state(&server, "attached");
    assert!(state.starts_with("attached"), "{state}");
}

#[test]
fn server_does_not_start_if_ebpf_is_required_but_fails() {
    let script = "mount -t tmpfs none /sys/kernel/btf && exec \"$@\"";
    let Some(setup) = setup(script) else { return };
    let mut server = setup.argument("--ebpf=require").spawn();
    let status = server.wait();
    assert_eq!(status.code(), Some(1));
    let log = server.log();
    let last = log.lines().last().unwrap_or_default();
    assert!(last.starts_with("error: --ebpf require: /sys/kernel/btf/vmlinux is absent"), "{log}");
}

#[test]
fn disabled_ebpf_is_reported() {
    let server = Setup::new().argument("--ebpf").argument("off").start();
    let state = ebpf_state(&server, "off");
    assert_eq!(state, "not used: switched off by --ebpf off");
}

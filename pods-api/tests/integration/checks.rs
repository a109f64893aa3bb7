//! Holds each check and each alert against one rule: it reports a problem only if clients get wrong, missing
//! or much later answers, or lack a feature that was asked for. A fallback that works is `ok`.
//!
//! A new check or alert needs a row here, and its definition or its section of the manual. A fault that flags can cause runs
//! here, and any other names the test that causes it.

use std::collections::BTreeSet;
use std::process::Command;

use pods_api_cli::doctor::checks::{CHECKS as DEFINITIONS, CheckDefinition};
use serde_json::Value;

use self::Cause::{Flags, Limit, Test};
use self::Effect::{Fallback, Harm};
use crate::documents::SOURCE_DIRECTORIES;
use crate::harness::{Need, Setup, TIMEOUT, can_run, eventually, root, succeed};
use crate::support::documents::{expect_generated, read};

enum Effect {
    /// What clients lose. The check must not be `ok`.
    Harm(&'static str),
    /// Why clients lose nothing. The check must be `ok`.
    Fallback(&'static str),
}

enum Cause {
    /// The flags of the server, and what the check must say.
    Flags(&'static str, &'static str),
    /// A limit of a user namespace that is 0, and what the check must say.
    Limit(&'static str, &'static str),
    Test(&'static str),
}

#[rustfmt::skip]
const CHECKS: &[(&str, Effect, Cause)] = &[
    ("source/apiserver", Harm("pods are stale"), Test("unreachable_api_server")),
    ("source/upstream", Harm("a stopped kubelet runs no probes"), Test("restarts_of_the_kubelet_are_no_events")),
    ("source/manifest", Harm("a static pod is missing"), Test("invalid_manifest_is_reported_once")),
    ("source/manifest", Fallback("polling finds the changes"), Limit("max_inotify_instances", "fs.inotify.max_user_instances")),
    ("source/manifest", Fallback("polling finds the changes"), Limit("max_inotify_watches", "fs.inotify.max_user_watches")),
    ("source/cri", Harm("exits come seconds later"), Test("runtime_without_the_kubelets_pods")),
    ("source/cri", Harm("the status of a pod is outdated"), Test("pod_whose_reads_time_out_is_named")),
    ("readiness", Harm("a container keeps an outdated readiness"), Test("outages_delete_nothing")),
    ("decoding", Harm("a pod is missing"), Test("pod_that_cannot_be_decoded")),
    ("schema", Harm("JSON and field masks lack fields"), Test("pods_of_a_newer_kubernetes")),
    ("state", Harm("a restart in an outage loses the pods"), Test("agents_are_served_over_tls_while_the_disk_is_full")),
    ("state", Harm("nothing is saved while the disk stalls"), Test("only_an_old_success_is_overdue")),
    ("memory", Harm("the next start is OOM-killed"), Test("restart_that_does_not_fit")),
    ("metadata", Harm("a client lacks the labels that it has asked for"), Test("missing_permission_is_explained")),
    ("clock", Harm("the times of containers are wrong, or an outage rejects valid tokens"), Test("api_server_decides_about_tokens")),
    ("dns", Harm("no connection reaches the API server"), Test("error_names_the_lookup_unless")),
    ("dns", Fallback("the last answer serves"), Test("last_answer_serves_while_a_lookup")),
    ("credentials", Harm("pods are stale, and new tokens wait"), Test("plugin_that_hangs_is_named")),
    ("kernel", Harm("lookups find no pod"), Flags("--cgroup-root=/none", "correct --cgroup-root")),
    ("kernel", Fallback("scans replace the events"), Test("shortage_of_inotify_watches")),
    ("ebpf", Fallback("inotify and /proc replace the programs"), Flags("--ebpf=off", "not used")),
    ("ebpf", Fallback("nobody has asked for the pinned map"), Test("expect_separate_kernel_events")),
    ("ebpf", Harm("the pinned map has the pods of another server"), Test("second_server_runs_without_pins")),
    ("ebpf", Harm("the pinned map lacks pods"), Test("full_maps_do_not_make_a_pod_pass_for_the_host")),
    ("listener", Harm("clients cannot connect"), Test("socket_of_another_server_is_reported")),
    ("access", Harm("an agent is denied"), Test("invalid_entry_denies_only_its_account")),
    ("access", Harm("no entry admits its agent"), Test("entries_that_can_apply_to_no_new_caller")),
    ("transport", Fallback("epoll serves the same answers"), Flags("--transport=epoll", "epoll")),
    ("seccomp", Fallback("a filter changes no answer"), Flags("--seccomp", "own filter")),
    ("speed", Fallback("it only reports durations"), Test("metrics_and_doctor_show_the_durations")),
    ("log", Fallback("no answer waits for the log"), Test("lines_are_dropped_and_counted")),
    ("kubernetes", Harm("tokens are refused"), Test("missing_right_to_review_tokens")),
    ("agents", Harm("a labelled pod is not moved, or its host alias fails"), Test("expect_findings_of_doctor")),
    ("agents", Fallback("the SELinux policy lets agents read unlabelled files"), Test("refusal_of_the_policy_is_harmless")),
    ("rollout", Harm("the upgrade does not arrive"), Test("only_a_pod_that_fails_or_is_late_stalls")),
    ("cluster", Harm("moved agents have no server"), Test("expect_doctor")),
    ("standby", Harm("it would not take all connections"), Test("listeners_of_other_programs_at_the_port")),
    ("server", Harm("gRPC clients have no server"), Test("expect_standby")),
];

/// Each alert, and whom it finds harmed. `tests/alerts.yaml` also has the states in which none may fire.
const ALERTS: [(&str, &str); 10] = [
    ("PodsApiDown", "gRPC clients get no changes"),
    ("PodsApiMissing", "no node has a server, or nobody would learn of a failure"),
    ("PodsApiNotReady", "calls fail"),
    ("PodsApiDegraded", "see the checks"),
    ("PodsApiStandbyServes", "gRPC clients have no server"),
    ("PodsApiStandbyDown", "the standby that was asked for would not take over"),
    ("PodsApiAgentsWithoutServer", "moved agents have no Kubernetes API"),
    ("PodsApiRolloutStalled", "the upgrade that was asked for does not arrive"),
    ("PodsApiClientRefused", "an agent is denied, or its calls keep failing"),
    ("PodsApiWatchTooSlow", "an agent keeps losing its watch"),
];

fn search(arguments: &[&str]) -> String {
    succeed(Command::new("grep").args(["-rhoE", "--include=*.rs"]).args(arguments).current_dir(root()))
}

#[test]
fn check_is_ok_unless_clients_are_harmed() {
    let functions = search(&[&["fn [a-z_0-9]+", "pods-api/tests"][..], &SOURCE_DIRECTORIES].concat());
    for (check, effect, cause) in CHECKS {
        let (setup, text) = match cause {
            Flags(flags, text) => (Setup::new().arguments(&flags.split(' ').collect::<Vec<_>>()), text),
            Limit(..) if !can_run(&[Need::UserNamespace]) => continue,
            Limit(name, text) => {
                let script = format!("echo 0 >/proc/sys/user/{name} && exec \"$@\"");
                (Setup::new().within(&["unshare", "--map-root-user", "sh", "-c", &script, "sh"]), text)
            }
            Test(name) => {
                assert!(functions.contains(name), "{check}: there is no test {name}");
                continue;
            }
        };
        let server = setup.start();
        let report = eventually(&format!("{check} to say {text}"), TIMEOUT, || {
            let (_, report) = server.http("/readyz?verbose");
            report.split("[+]").find(|part| part.starts_with(check) && part.contains(text)).map(str::to_owned)
        });
        let (is_ok, why) = match effect {
            Harm(why) => (false, why),
            Fallback(why) => (true, why),
        };
        assert_eq!(report.starts_with(&format!("{check} ok")), is_ok, "{why}: {report}");
    }
}

#[test]
fn each_check_has_one_definition() {
    for definition in DEFINITIONS {
        let name = definition.name;
        let can_harm = CHECKS.iter().any(|(check, effect, _)| *check == name && matches!(effect, Harm(_)));
        assert!(!can_harm || definition.harm != "None", "{name} can harm clients");
    }

    let mut defined: Vec<_> = DEFINITIONS.iter().map(|definition| definition.name).collect();
    defined.sort_unstable();
    let names: BTreeSet<_> = CHECKS.iter().map(|(check, ..)| *check).collect();
    assert_eq!(defined, Vec::from_iter(names));
}

#[test]
fn table_of_checks_has_their_definitions() {
    const PAGE: &str = "docs/troubleshooting.md";
    const HEAD: &str = "| Check | It is not `ok` if | The harm | The repair |\n|---|---|---|---|\n";

    let mut rows = String::new();
    for CheckDefinition { name, condition, harm, repair, page } in DEFINITIONS {
        let name = match page {
            Some(page) => format!("[`{name}`]({page})"),
            None => format!("`{name}`"),
        };
        rows += &format!("| {name} | {condition} | {harm} | {repair} |\n");
    }

    let page = read(PAGE);
    let (before, table) = page.split_once(HEAD).expect("the page has the table of checks");
    let (_, after) = table.split_once("\n\n").unwrap();
    expect_generated(PAGE, &format!("{before}{HEAD}{rows}\n{after}"));
}

#[test]
fn each_alert_names_its_section_of_the_manual() {
    let file: Value = serde_saphyr::from_str(&read("deploy/prometheus/alerts.yaml")).unwrap();
    for rule in file["groups"][0]["rules"].as_array().unwrap() {
        let alert = rule["alert"].as_str().unwrap();
        let runbook = rule["annotations"]["runbook"].as_str().unwrap_or_default();
        let (page, anchor) = runbook.split_once('#').unwrap_or_default();
        assert_eq!(anchor, alert.to_lowercase(), "the annotation `runbook` of {alert}");
        assert!(read(page).contains(&format!("## {alert}\n")), "{page} has no section {alert}");
    }
}

#[test]
fn each_check_and_alert_has_a_row() {
    let found = search(&[
        r#"(check\(|name: )"[a-z/]+""#,
        "pods-api/src/app",
        "pods-api/cli/src/doctor",
        "pods-api/proxy/src/report.rs",
    ]);
    for name in found.lines().filter_map(|line| line.split('"').nth(1)) {
        assert!(CHECKS.iter().any(|(check, ..)| *check == name), "the check {name} has no row");
    }
    let (rules, cases) = (read("deploy/prometheus/alerts.yaml"), read("pods-api/tests/alerts.yaml"));
    let alerts: BTreeSet<_> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert_eq!(alerts, ALERTS.map(|(alert, _)| alert).into());
    assert!(alerts.iter().all(|alert| cases.contains(alert)), "each alert needs a state in which it fires");
}

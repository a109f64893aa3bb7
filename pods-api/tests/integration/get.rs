//! `get`, with the arguments that people know from kubectl.

use std::process::Stdio;

use crate::cli::{UID, json, serve_web};
use crate::harness::{
    BINARY, ChildGuard, Need, Server, Setup, TIMEOUT, binary, can_run, eventually, pod_manifest, stderr,
    succeed,
};

/// Runs `get` and returns what it prints.
fn get(server: &Server, arguments: &[&str]) -> String {
    succeed(&mut server.client_command(&[&["get"], arguments].concat()))
}

/// Splits each line into cells, which are at least three spaces apart.
fn cells(text: &str) -> Vec<Vec<&str>> {
    text.lines()
        .map(|line| line.split("   ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
        .collect()
}

#[test]
fn tables_have_the_columns_of_kubectl() {
    let server = serve_web();
    let table = get(&server, &["pods", "--namespace", "shop"]);
    let rows = cells(&table);
    assert_eq!(rows[0], ["NAME", "READY", "STATUS", "RESTARTS", "AGE"]);
    assert_eq!(rows[1][..4], ["web-node-1", "0/1", "Pending", "0"]);
    assert_eq!(rows.len(), 2, "{table}");

    let all = get(&server, &["pods", "-A", "-o", "wide", "--show-labels"]);
    let rows = cells(&all);
    let wide = ["IP", "NODE", "NOMINATED NODE", "READINESS GATES", "LABELS"];
    assert_eq!((rows[0][0], &rows[0][6..]), ("NAMESPACE", &wide[..]));
    assert_eq!((rows[1][0], &rows[1][7..]), ("shop", &["node-1", "<none>", "<none>", "version=1"][..]));
    assert!(get(&server, &["pods", "-A", "--no-headers"]).starts_with("shop   web-node-1   0/1"));

    let none = server.client(&["get", "pods"]);
    assert!(none.status.success() && none.stdout.is_empty());
    assert!(stderr(&none).contains("-A"), "{}", stderr(&none));
}

#[test]
fn creation_time_of_a_static_pod_does_not_depend_on_the_fields() {
    let server = serve_web();
    let created = |fields: &[&str]| {
        let arguments = [&["pods", "-n", "shop", "web-node-1", "-o", "json"], fields].concat();
        json(&get(&server, &arguments))["metadata"]["creationTimestamp"].clone()
    };
    let expected = created(&[]);
    assert!(expected.is_string(), "{expected}");
    assert_eq!(created(&["--fields", "metadata.creationTimestamp"]), expected);
}

#[test]
fn pods_are_named_as_for_kubectl() {
    let manifest = |name: &str| pod_manifest(&serde_json::json!({"name": name}));
    let server = Setup::new().manifest("a.json", &manifest("a")).manifest("b.json", &manifest("b")).start();
    for arguments in [
        &["pods", "b-node-1", "a-node-1"][..],
        &["pod/b-node-1", "pod/a-node-1"],
        &["po", "b-node-1", "a-node-1", "-n", "default"],
        // An alias can contain a namespace.
        &["po", "b-node-1", "a-node-1", "-n", "shop", "-n", "default"],
    ] {
        let names = get(&server, &[arguments, &["-o", "name"]].concat());
        assert_eq!(names, "pod/b-node-1\npod/a-node-1\n", "{arguments:?}");
    }
    let containers = json(&get(&server, &["containers", "a-node-1", "-o", "json"]));
    assert_eq!(containers["items"][0]["pod"], "a-node-1", "a pod can have several containers: {containers}");
    // The pod that exists is printed, and the exit status reports the other one.
    let output = server.client(&["get", "pods", "a-node-1", "nope", "-o", "name"]);
    assert_eq!((output.status.code(), &*output.stdout), (Some(1), &b"pod/a-node-1\n"[..]));
    let expected = "Error from server (NotFound): pods \"nope\" not found\n";
    assert!(stderr(&output).starts_with(expected), "{}", stderr(&output));
    let by_container = server.client(&["get", "containers", "main"]);
    assert!(stderr(&by_container).contains("takes the names of pods"), "{}", stderr(&by_container));
    for elsewhere in [&["a-node-1", "-n", "shop"][..], &["shop/a-node-1"]] {
        let output = server.client(&[&["get", "pods"], elsewhere].concat());
        assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{elsewhere:?}");
        assert!(stderr(&output).contains("with this name: default/a-node-1"), "{}", stderr(&output));
    }
    let unselected = server.client(&["get", "pods", "a-node-1", "-l", "no=such"]);
    assert!(!stderr(&unselected).contains("other namespaces"), "{}", stderr(&unselected));
    for repeated in
        [&["a-node-1", "a-node-1"][..], &["a-node-1", "default/a-node-1"], &["a-node-1", "-n", ""]]
    {
        let names = get(&server, &[&["pods", "-o", "name"], repeated].concat());
        assert_eq!(names, "pod/a-node-1\n", "{repeated:?}");
    }
    for missing in [&["nope"][..], &["-n", "shop"]] {
        let output = server.client(&[&["get", "pods", "--ignore-not-found"], missing].concat());
        assert!(output.status.success() && output.stdout.is_empty(), "{missing:?}");
        assert_eq!(stderr(&output), "");
    }
}

#[test]
fn uids_are_found_in_every_namespace() {
    let server = serve_web();
    let pod = json(&get(&server, &["pods", UID, "-o", "json"]));
    assert_eq!((&pod["kind"], &pod["metadata"]["labels"]["version"]), (&"Pod".into(), &"1".into()));
    let output = server.client(&["get", "pods", &UID.replace('7', "8")]);
    assert_eq!(output.status.code(), Some(1));
    assert!(stderr(&output).contains("not found"), "{}", stderr(&output));
    assert!(stderr(&output).contains("static pods have the kubelet's UID"), "{}", stderr(&output));
}

#[test]
fn request_timeout_fails_a_call_without_an_answer_and_ends_a_watch() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("silent.sock");
    let _silent = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    for watch in ["--watch=false", "--watch"] {
        let arguments = ["--request-timeout=50ms", "get", "pods", watch, "--socket"];
        let output = binary().args(arguments).arg(&socket).output().unwrap();
        assert!(output.status.code() == Some(1) && stderr(&output).contains("timeout of 50ms"), "{output:?}");
    }
    let server = serve_web();
    assert_eq!(get(&server, &["pods", "-A", "-oname", "--request-timeout=0"]), "pod/web-node-1\n");
    eventually("a watch that starts in time", TIMEOUT, || {
        let output = server.client(&["get", "pods", "-Aw", "-oname", "--request-timeout=1"]);
        (output.status.success() && output.stdout == b"pod/web-node-1\n").then_some(())
    });
}

#[test]
fn flags_can_come_before_the_command() {
    let server = serve_web();
    let socket = server.socket();
    let mut command = binary();
    command.arg("--socket").arg(&socket).args(["-n", "shop", "get", "pods", "-o", "name"]);
    assert_eq!(succeed(&mut command), "pod/web-node-1\n");
    let output = binary().args(["-n", "shop", "whoami"]).output().unwrap();
    assert_eq!(output.status.code(), Some(64), "whoami has no namespace");
}

#[test]
fn objects_are_printed_for_programs() {
    let server = serve_web();
    let list = json(&get(&server, &["pods", "-A", "-o", "json"]));
    assert_eq!((&list["apiVersion"], &list["kind"]), (&"v1".into(), &"List".into()));
    let pod = json(&get(&server, &["pods", "web-node-1", "-n", "shop", "-o", "json"]));
    assert_eq!(list["items"], serde_json::json!([pod]));
    let yaml = get(&server, &["pods", UID, "-o", "yaml"]);
    assert!(yaml.lines().any(|line| line == format!("  uid: {UID}")), "{yaml}");
    // A string that YAML would read as a number stays a string.
    assert!(yaml.contains("version: \"1\"") || yaml.contains("version: '1'"), "{yaml}");
    let template = r#"jsonpath={range .items[*]}{.metadata.name}{"\t"}{.metadata.uid}{"\n"}{end}"#;
    assert_eq!(get(&server, &["pods", "-A", "-o", template]), format!("web-node-1\t{UID}\n"));
    let arrays = get(&server, &["pods", UID, "-o", "jsonpath-as-json={.metadata.name}{.nope}"]);
    assert_eq!(arrays, "[\n    \"web-node-1\"\n]\n[]\n");
    let template = "go-template={{range .items}}{{println .metadata.name .metadata.uid}}{{end}}";
    assert_eq!(get(&server, &["pods", "-A", "-o", template]), format!("web-node-1 {UID}\n"));
    assert_eq!(get(&server, &["pods", UID, "--template={{.metadata.name}}"]), "web-node-1");
    assert_eq!(get(&server, &["containers", "-A", "-o", "jsonpath={.items[0].podUid}"]), UID);
    let columns = "custom-columns=NAME:.metadata.name,IMAGE:.spec.containers[*].image";
    let rows = get(&server, &["pods", "-A", "-o", columns]);
    assert_eq!(rows, "NAME         IMAGE\nweb-node-1   registry.example/main:1\n");
}

#[test]
fn pods_are_selected_cut_and_sorted() {
    let server = serve_web();
    let select = |selector| get(&server, &["pods", "-A", "-l", selector, "-o", "name"]);
    assert_eq!((&*select("version in (1,2)"), &*select("version=3")), ("pod/web-node-1\n", ""));
    let select = |selector| get(&server, &["pods", "-A", "--field-selector", selector, "-o", "name"]);
    assert_eq!(select("status.phase=Pending,spec.restartPolicy=Always"), "pod/web-node-1\n");
    assert_eq!(select("status.phase!=Pending"), "");
    let fields = ["pods", "-n", "shop", "-o", "json", "--fields", "metadata.name,spec.containers.image"];
    let pod = &json(&get(&server, &fields))["items"][0];
    assert_eq!(pod["metadata"], serde_json::json!({"name": "web-node-1"}));
    assert_eq!(pod["spec"], serde_json::json!({"containers": [{"image": "registry.example/main:1"}]}));
    assert!(get(&server, &["pods", "-A", "--sort-by=.metadata.name"]).contains("web-node-1"));
    let created = "jsonpath={.items[0].metadata.creationTimestamp}";
    assert!(stderr(&server.client(&["get", "pods", "-o", created])).contains("index 0, length 0"));
    assert_eq!(get(&server, &["pods", "--ignore-not-found", "-o", created]), "");
    assert!(
        get(&server, &["pods", "-A", "-o", created]).starts_with("20"),
        "static pods have a creation time"
    );
    for (arguments, expected) in [
        (&["--fields", "spec.nope", "-o", "json"][..], "spec.nope"),
        (&["-A", "-o", "go-template={{index .items 7}}"], "cannot fill the template: "),
        (&["-l", "app in b"], "expected `(`"),
        (&["-A", "--sort-by", "spec.nope"], ".metadata, .spec"),
        (&["-n", "shop,web"], "\"shop,web\" is not the name of a namespace"),
        (&["containerd://c1"], "pods-api lookup --container containerd://c1"),
    ] {
        let output = server.client(&[&["get", "pods"], arguments].concat());
        assert!(!output.status.success() && stderr(&output).contains(expected), "{}", stderr(&output));
    }
}

#[test]
fn containers_are_selected_by_their_state() {
    let server = serve_web();
    let select = |states| get(&server, &["containers", "-A", "--state", states, "-o", "jsonpath={..pod}"]);
    assert_eq!((&*select("exited,waiting"), &*select("Running")), ("web-node-1", ""));
    let none = json(&get(&server, &["containers", UID, "--state=exited", "-o", "json"]));
    assert_eq!(none["items"], serde_json::json!([]), "the pod exists");
    let missing = server.client(&["get", "containers", "nope", "--state=exited", "-o", "json"]);
    assert_eq!((missing.status.code(), missing.stdout.len()), (Some(1), 0));
    for (arguments, expected) in [
        (&["containers", "-A", "--state=running"][..], "no containers in the state running on this node"),
        (&["containers", "--field-selector=state=Running"], "select containers with --state"),
        (&["pods", "--state=running"], "--state has no effect on pods"),
    ] {
        let output = server.client(&[&["get"], arguments].concat());
        assert!(stderr(&output).contains(expected), "{}", stderr(&output));
    }
}

#[test]
fn command_waits_for_the_rate_limit() {
    let manifest = pod_manifest(&serde_json::json!({"name": "web"}));
    let setup = Setup::new().argument("--rate-limit-qps=1").argument("--rate-limit-burst=1");
    let server = setup.manifest("web.json", &manifest).start();
    eventually("the server to reject a call", TIMEOUT, || {
        assert_eq!(get(&server, &["pods", "-o", "name"]), "pod/web-node-1\n");
        server.metric("pods_api_requests_rejected_total{reason=\"rate_limit\"}").filter(|count| *count > 0.0)
    });
}

#[test]
fn profiles_hide_no_column_and_no_state() {
    let uid = rustix::process::geteuid().as_raw();
    let manifest = pod_manifest(&serde_json::json!({"name": "web"}));
    for profile in ["no-env", "redacted"] {
        let rule = format!("--allow=uid={uid},profile={profile}");
        let server = Setup::new().manifest("web.json", &manifest).argument(&rule).start();
        let table = get(&server, &["pods", "-A", "-o", "wide", "--show-labels", "--no-headers"]);
        assert!(table.contains(" 0/1 ") && !table.split_whitespace().any(|cell| cell == "-"), "{table}");
        let waiting = get(&server, &["containers", "-A", "--state=waiting", "-o", "jsonpath={..pod}"]);
        assert_eq!(waiting, "web-node-1", "{profile}");
    }
}

#[test]
fn rule_that_hides_one_state_gives_no_count_and_no_selection() {
    let uid = rustix::process::geteuid().as_raw();
    let states = ["running", "terminated", "waiting"];
    for hidden in states {
        let shown = states.iter().filter(|state| **state != hidden);
        let shown: Vec<_> = shown.map(|state| format!("status.containerStatuses.state.{state}")).collect();
        let rule = format!(
            "--allow=uid={uid},fields=metadata+spec+status.phase+status.initContainerStatuses+\
             status.containerStatuses.name+status.containerStatuses.ready+{}",
            shown.join("+")
        );
        let manifest = pod_manifest(&serde_json::json!({"name": "web"}));
        let server = Setup::new().manifest("web.json", &manifest).argument(&rule).start();
        let table = get(&server, &["pods", "-A", "--no-headers"]);
        assert_eq!(table.split_whitespace().nth(2), Some("-"), "{table}");
        let refusal = stderr(&server.client(&["get", "containers", "-A", "--state=waiting"]));
        assert!(refusal.contains(&format!("containerStatuses.state.{hidden}")), "{refusal}");
    }
}

#[test]
fn hidden_fields_are_printed_as_hyphens() {
    let uid = rustix::process::geteuid().as_raw();
    let rule = format!("--allow=uid={uid},fields=metadata.name+metadata.namespace+metadata.uid+status.phase");
    let manifest = pod_manifest(&serde_json::json!({"name": "web"}));
    let server = Setup::new().manifest("web.json", &manifest).argument(&rule).start();
    let table = get(&server, &["pods", "-A", "--no-headers"]);
    assert_eq!(cells(&table), [["default", "web-node-1", "-", "Pending", "-", "-"]]);
    for (selector, field) in
        [("--field-selector=spec.nodeName=node-1", "spec.nodeName"), ("-lapp", "labels.`app`")]
    {
        let output = server.client(&["get", "pods", "-A", selector]);
        assert!(
            stderr(&output).contains(&format!("{field}: an access rule hides it")),
            "{}",
            stderr(&output)
        );
    }
    let rule = format!("--allow=uid={uid},namespaces=shop");
    let of_shop = Setup::new().argument(&rule).start();
    for command in [&["get", "pods", "db"][..], &["lookup", "db"]] {
        let has_note = |server: &Server| stderr(&server.client(command)).contains("hides some namespaces");
        assert!(has_note(&of_shop) && !has_note(&server), "{command:?}");
    }
    let restricted = of_shop.client(&["get", "pods", "-n", "web"]);
    assert_eq!(
        stderr(&restricted),
        "an access rule hides the namespace web from this caller; it shows shop\n"
    );
    let by_state = stderr(&server.client(&["get", "containers", "-A", "--state=running"]));
    assert!(by_state.contains("containerStatuses.state.running: an access rule hides it"), "{by_state}");
    let containers = server.client(&["get", "containers", "-A"]);
    assert!(
        !containers.status.success() && stderr(&containers).contains("whoami"),
        "{}",
        stderr(&containers)
    );
}

#[test]
fn watches_are_listed_with_their_progress() {
    if !can_run(&[Need::Executables]) {
        return;
    }
    let server = serve_web();
    let watching = server.client_command(&["get", "pods", "-A", "-w"]).stdout(Stdio::null()).spawn().unwrap();
    let watching = ChildGuard(watching);
    let watch = eventually("the watch to be in sync", TIMEOUT, || {
        let list = json(&get(&server, &["watches", "-o", "json"]));
        let watch = list["items"].get(0).filter(|watch| watch["synced"] == true)?;
        Some(watch.clone())
    });
    let table = get(&server, &["watches"]);
    assert_eq!((&watch["pid"], &watch["pending"]), (&watching.0.id().into(), &0.into()));
    assert_eq!(watch["sent"], 2, "the pod and INITIAL_SYNC_COMPLETE");
    assert!(watch["sentBytes"].as_u64().unwrap() > 100, "{watch}");
    assert!(table.lines().nth(1).unwrap().contains(BINARY), "{table}");
}

#[test]
fn watch_reads_its_connection_while_nobody_reads_the_output() {
    // Together, the pods are much larger than the buffers of the socket and the pipe.
    const PODS: u64 = 12;
    let server = serve_web();
    let mut watch = server.client_command(&["get", "pods", "-A", "-w", "-o", "json"]);
    let _watch = ChildGuard(watch.stdout(Stdio::piped()).spawn().unwrap());
    let sent = || json(&get(&server, &["watches", "-o", "json"]))["items"][0]["sent"].as_u64();
    let first = eventually("the initial sync", TIMEOUT, || sent().filter(|sent| *sent == 2));
    for number in 1..=PODS {
        let metadata =
            serde_json::json!({"name": format!("p{number}"), "annotations": {"a": "x".repeat(200_000)}});
        server.write_manifest(&format!("{number}.json"), &pod_manifest(&metadata));
        eventually("the server to send the pod", TIMEOUT, || sent().filter(|sent| *sent >= first + number));
    }
}

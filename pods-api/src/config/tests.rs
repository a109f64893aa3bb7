//! Flags and the configuration that they give.

use clap::Parser;
use pods_api_core::defaults::{DEFAULT_KUBERNETES_SOCKET, DEFAULT_SOCKET, KUBELET_SOCKET};
use pods_api_sources::cri::default_sockets;
use pods_api_sources::kernel::EbpfMode;

use super::*;

#[derive(Debug, Parser)]
struct Program {
    #[command(flatten)]
    serve: ServeArgs,
}

fn config(flags: &[&str]) -> Result<Config, String> {
    let program = Program::try_parse_from([&["serve", "--node-name", "Cp-1"], flags].concat());
    program.map_err(|error| error.to_string())?.serve.validate().map_err(|error| error.to_string())
}

#[test]
fn defaults_are_those_documented() {
    let config = config(&[]).unwrap();
    assert_eq!(config.socket, Path::new("/run/pods-api/pods-api.sock"));
    assert_eq!(config.kubelet_socket.as_deref(), Some(Path::new(KUBELET_SOCKET)));
    assert_eq!((config.rates, config.limits), (RateConfig::default(), ResourceLimits::default()));
    assert_eq!((config.socket_mode, config.watch_buffer), (0o600, 1024));
    assert_eq!((config.tombstone_ttl.as_secs(), config.released_ttl.as_secs()), (120, 60));
    let sources = [SourceId::ApiServer, SourceId::Upstream, SourceId::Manifest, SourceId::Cri];
    assert_eq!(config.sources, BTreeSet::from(sources));
    assert_eq!(config.upstream.as_deref(), Some(Path::new(KUBELET_SOCKET)));
    assert_eq!((config.require, config.kubeconfig, config.manifests), (None, None, None));
    assert!(!config.names_api_server);
    assert_eq!(config.cri, Some(default_sockets()));
    assert_eq!(
        (config.ebpf.mode, config.ebpf.ring_bytes),
        (EbpfMode::Auto, pods_api_sources::kernel::DEFAULT_RING_BYTES)
    );
}

#[test]
fn kubelet_is_another_name_of_the_source_upstream() {
    assert_eq!(config(&["--sources", "kubelet"]).unwrap().sources, BTreeSet::from([SourceId::Upstream]));
}

#[test]
fn invalid_flags_are_rejected_with_the_fix() {
    for (flags, expected) in [
        (&["--admin", "localhost"][..], "give one like 127.0.0.1:9477"),
        (&["--require", "etcd"], "--require etcd: not one of the available sources"),
        (
            &["--sources", "manifest,docker"],
            "--sources docker: not one of the available sources: apiserver, upstream, manifest, cri",
        ),
        (
            &["--sources", "manifest", "--require", "cri"],
            "--require cri: not one of the available sources: manifest",
        ),
        (&["--socket-mode", "0400"], "its owner needs read and write permission"),
        (&["--socket-mode", "rw"], "not an octal mode"),
        (&["--sources", "cri"], "add apiserver, upstream or manifest"),
        (&["--socket-group", "pods", "--socket-mode", "0600"], "use --socket-mode 0660"),
        (&["--max-pinned-bytes", "1GB"], "unknown unit \"GB\""),
        (&["--max-pinned-bytes", "256"], "less than 1MiB"),
        (&["--log", "pods_api=loud"], "--log pods_api=loud"),
        (&["--log", "debugg"], "\"debugg\" is not a level; give one like info"),
        (&["--kubernetes-http", "127.0.0.1:10270"], "not a port; give one like 10270"),
        (&["--ebpf-ring-bytes", "500KiB"], "a power of two from 4KiB to 64MiB"),
        (&["--watch-buffer", "0"], "0 is not in 1..=1048576"),
        (&["--rate-limit-qps", "0"], "--rate-limit-qps"),
        (&["--caller-share", "0"], "0 is not in 1..=100"),
        (&["--allow", "uid=0,method=get"], "rule \"uid=0,method=get\", at \"method=get\": the options are"),
        (&["--allow", ""], "an empty rule; give one like gid=990,profile=redacted"),
        (&["--allow", "uid=0;"], "an empty rule"),
        (&["--cri-socket", "tcp://127.0.0.1:1"], "--cri-socket \"tcp://127.0.0.1:1\": not a UNIX socket"),
        (&["--cri-socket", "npipe:////./pipe/containerd"], "give one like /run/containerd/containerd.sock"),
        (&["--cri-socket", ""], "not a UNIX socket"),
        (&["--allow", "uid=0;root"], "rule \"root\", at \"root\""),
        (&["--cgroup-root", "/sys/fs/cgroup/kubelet"], "begins with the cgroup mount"),
        (&["--cgroup-root", "/a/../b"], "contains \"..\""),
        (&["--socket", "/"], "not the path of a file"),
        (&["--kubelet-socket", "on"], "give auto, off, or an absolute path"),
        (&["--log-format", "xml"], "text, json"),
        (&["--socket-grop", "x"], "--socket-group"),
    ] {
        let error = config(flags).unwrap_err();
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
}

#[test]
fn state_is_saved_for_the_default_socket_only() {
    let directory = |flags: &[&str]| config(flags).unwrap().state_directory;
    assert_eq!(directory(&[]), Some("/var/lib/pods-api".into()));
    assert_eq!(directory(&["--state-dir", "off"]), None);
    assert_eq!(directory(&["--state-dir", "none"]), None);
    assert_eq!(directory(&["--socket", "/tmp/x.sock"]), None);
    assert_eq!(directory(&["--socket", "/tmp/x.sock", "--state-dir", "/tmp/x"]), Some("/tmp/x".into()));
}

#[test]
fn admin_listener_is_off_by_default_if_another_socket_is_given() {
    let address = |flags: &[&str]| config(flags).unwrap().admin.map(|address| address.to_string());
    assert_eq!(address(&[]).as_deref(), Some("127.0.0.1:9477"));
    assert_eq!(address(&["--admin", "off"]), None);
    assert_eq!(address(&["--socket", "/tmp/x.sock"]), None);
    assert_eq!(address(&["--socket", "/tmp/x.sock", "--admin", "[::1]:1"]).as_deref(), Some("[::1]:1"));
}

#[test]
fn second_socket_is_off_by_default_if_another_socket_is_given() {
    let second = |flags: &[&str]| config(flags).unwrap().kubelet_socket;
    let documented = Some(PathBuf::from(KUBELET_SOCKET));
    assert_eq!(second(&["--socket", "/tmp/x.sock"]), None);
    assert_eq!(second(&["--socket", "/tmp/x.sock", "--kubelet-socket", "auto"]), documented);
    assert_eq!(
        second(&["--socket", KUBELET_SOCKET, "--kubelet-socket", "auto"]),
        None,
        "the server's own socket"
    );
    assert_eq!(second(&["--kubelet-socket", "off"]), None);
    assert_eq!(second(&["--kubelet-socket", "/k/p/x.sock"]), Some("/k/p/x.sock".into()));
}

#[test]
fn runtime_socket_is_a_path_an_endpoint_or_none() {
    let socket = |text: &str| config(&["--cri-socket", text]).unwrap();
    let path = Some(vec!["/run/crio/crio.sock".into()]);
    assert_eq!(socket("/run/crio/crio.sock").cri, path);
    assert_eq!(socket("unix:///run/crio/crio.sock").cri, path);
    assert_eq!(socket("off").cri, None);
    let none = socket("none");
    assert_eq!(
        (none.cri, none.sources),
        (None, BTreeSet::from([SourceId::ApiServer, SourceId::Upstream, SourceId::Manifest]))
    );
    let error = config(&["--cri-socket", "none", "--require", "cri"]).unwrap_err();
    assert!(error.contains("available sources: apiserver, upstream, manifest"), "{error}");
    assert_eq!(config(&["--sources", "manifest"]).unwrap().cri, None);
}

#[test]
fn socket_is_a_path_or_an_address() {
    for text in ["/tmp/p/p.sock", "unix:///tmp/p/p.sock"] {
        assert_eq!(config(&["--socket", text]).unwrap().socket, Path::new("/tmp/p/p.sock"));
    }
}

#[test]
fn choice_of_two_values_becomes_a_boolean() {
    let (default, changed) = (config(&[]), config(&["--runtime-events", "off", "--log-format", "json"]));
    let choices = |config: Result<Config, _>| config.map(|config| (config.runtime_events, config.log_json));
    assert_eq!((choices(default), choices(changed)), (Ok((true, false)), Ok((false, true))));
}

#[test]
fn kubernetes_api_has_a_socket_of_its_own() {
    let socket = |flags: &[&str]| config(flags).unwrap().kubernetes_socket;
    assert_eq!(socket(&[]), Some(DEFAULT_KUBERNETES_SOCKET.into()));
    assert_eq!(socket(&["--kubernetes-socket", "off"]), None);
    assert_eq!(socket(&["--socket", "/tmp/x.sock"]), None);
    let both = ["--socket", "/tmp/x.sock", "--kubernetes-socket", "/tmp/y.sock"];
    assert_eq!(socket(&both), Some("/tmp/y.sock".into()));
    assert!(config(&["--kubernetes-socket", DEFAULT_SOCKET]).unwrap_err().contains("a path of its own"));
}

#[test]
fn tcp_addresses_of_the_kubernetes_api_need_its_socket_and_a_state_directory() {
    let listen = "--kubernetes-listen=10.0.0.7:10270";
    let tls = config(&[listen]).unwrap().kubernetes_tls.unwrap();
    assert_eq!(tls.state_directory, Path::new("/var/lib/pods-api"));
    assert_eq!(config(&["--kubernetes-http=10270"]).unwrap().kubernetes_http, Some(10270));
    for (rules, is_enough) in
        [("uid=0", false), ("serviceaccount=a/b;unknown", false), ("uid=0;unknown", true)]
    {
        let remarks = config(&["--kubernetes-http=10270", "--allow", rules]).unwrap().remarks();
        assert_eq!(remarks.is_empty(), is_enough, "{rules}: {remarks:?}");
    }
    for (flags, expected) in [
        (&[listen, "--state-dir=off"][..], "add --state-dir"),
        (&[listen, "--kubernetes-socket=off"], "--kubernetes-listen: the Kubernetes API has no socket"),
        (
            &[listen, "--socket=/tmp/x.sock"],
            "like /run/pods-api/kubernetes.sock, and --state-dir with a directory",
        ),
        (
            &["--kubernetes-http=1", "--socket=/tmp/x.sock"],
            "--kubernetes-http: the Kubernetes API has no socket",
        ),
        (&["--tls-ca=/etc/ca"], "--tls-ca /etc/ca: the Kubernetes API is not served over TLS"),
    ] {
        let error = config(flags).unwrap_err();
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
}

#[test]
fn api_server_is_mandatory_if_the_user_names_it() {
    let names_api_server = |flags: &[&str]| config(flags).unwrap().names_api_server;
    assert!(names_api_server(&["--sources", "manifest,apiserver"]));
    assert!(names_api_server(&["--require", "apiserver"]));
    assert!(!names_api_server(&["--sources", "manifest", "--require", "manifest"]));
}

#[test]
fn rule_for_users_who_cannot_connect_gets_a_remark() {
    for rule in ["--allow=uid=54321", "--allow=gid=54321"] {
        let remarks = |flags: &[&str]| config(&[&[rule], flags].concat()).unwrap().remarks().concat();
        assert!(remarks(&[]).contains("matches users who cannot connect"), "{rule}");
        assert_eq!([remarks(&["--socket-group=54321"]), remarks(&["--socket-mode=0666"])], ["", ""]);
    }
}

#[test]
fn group_without_a_rule_gets_a_remark() {
    let remarks = config(&["--socket-group=54321"]).unwrap().remarks().concat();
    assert!(remarks.contains("no rule matches the members"), "{remarks}");
}

#[test]
fn flag_sets_the_time_of_deleted_pods_and_that_of_their_addresses() {
    let config = config(&["--tombstone-seconds=600"]).unwrap();
    assert_eq!((config.tombstone_ttl.as_secs(), config.released_ttl.as_secs()), (600, 600));
}

//! Publishes the files of a release to a registry in the node's network namespace, and installs them from
//! there. That namespace has no route to any other registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use pods_api_testnode::{Options, TestNode};
use serde_json::json;

use super::deployed::{self, expect_checks};
use super::served::TIMEOUT;
use crate::harness::{BINARY, ChildGuard, eventually, succeed};

const ADDRESS: &str = "127.0.0.1:5000";
const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
#[ignore = "cargo xtask release runs it"]
fn published_chart_installs_the_published_image() {
    let Some(node) = super::start(Options::default()) else { return };
    let (image, scratch) = (deployed::released_image().unwrap(), tempfile::tempdir().unwrap());
    let (files, scratch) = (image.parent().unwrap(), scratch.path());
    expect_refusal(&publish(&node, files), "connection refused");
    let _registry = start_registry(&node, scratch);

    // A file in the place of the chart's repository lets the second half fail.
    let charts = scratch.join("docker/registry/v2/repositories/team/charts/pods-api");
    fs::create_dir_all(&charts).unwrap();
    fs::write(charts.join("_uploads"), "").unwrap();
    expect_refusal(&publish(&node, files), "helm push");
    fs::remove_file(charts.join("_uploads")).unwrap();
    let first = publish(&node, files);
    assert!(first.status.success(), "{first:?}");
    let published = manifests(&node);
    let archive = format!("oci-archive:{}", image.display());
    assert_eq!(published[0], succeed(Command::new("skopeo").args(["inspect", "--raw", &archive])));

    let again = publish(&node, files);
    assert!(again.status.success(), "{again:?}");
    let other_chart = "tar -xf ./*.tgz; echo '#' >>pods-api/values.yaml; tar -czf ./*.tgz pods-api";
    let other_image = format!("rm ./*.tar; {} image --binary /bin/true --output .", xtask().display());
    for (edit, refusal) in [
        (format!("{other_chart}; exit"), "a file of the release has changed".to_owned()),
        (other_chart.to_owned(), format!("charts/pods-api:{VERSION} has other bytes")),
        (other_image, format!("team/pods-api:{VERSION} has other bytes")),
    ] {
        let copy = tempfile::tempdir().unwrap();
        let script =
            format!(r#"cp "$0" "$1"/*{VERSION}.tgz "$1"/SHA256SUMS .; {edit}; sha256sum *.t?? >SHA256SUMS"#);
        succeed(Command::new("sh").args(["-ec", &script]).args([&*image, files]).current_dir(&copy));
        expect_refusal(&publish(&node, copy.path()), &refusal);
    }
    assert_eq!(manifests(&node), published);

    let printed = String::from_utf8(again.stdout).unwrap();
    let install = format!("cd /; {}", printed.lines().last().unwrap());
    succeed(node.command("sh").unwrap().args(["-ec", &install]));
    deployed::wait_until_ready(&node);
    expect_checks(&node, &["ebpf ok: attached", "transport ok: io_uring"]);
    let list = "exec --namespace=kube-system daemonset/pods-api -- pods-api get pods -A --output=json";
    let pods = node.kubectl(&list.split(' ').collect::<Vec<_>>()).unwrap();
    let pinned = printed.lines().rev().nth(1).unwrap();
    assert!(pinned.starts_with(&format!("{ADDRESS}/team/pods-api:{VERSION}@sha256:")), "{printed}");
    assert!(pods.contains(&format!(r#""image": "{pinned}""#)), "{pods}");
    expect_package_data(&image, scratch);
}

/// Reads the image as a scanner does.
fn expect_package_data(image: &Path, scratch: &Path) {
    let script = r#"skopeo --insecure-policy copy --quiet "oci-archive:$0" dir:image
        skopeo inspect dir:image
        tar -xf "$(ls -S image/* | head -n 1)" var/lib/dpkg/status usr/local/bin/pods-api
        cat var/lib/dpkg/status
        objcopy --dump-section .dep-v0=crates usr/local/bin/pods-api
        python3 -c 'import zlib; print(zlib.decompress(open("crates", "rb").read()).decode())'"#;
    let found = succeed(Command::new("sh").args(["-ec", script]).arg(image).current_dir(scratch));
    for expected in ["org.opencontainers.image.revision", "Source: glibc", r#""name":"tokio""#] {
        assert!(found.contains(expected), "{expected} is missing in {found}");
    }
}

fn start_registry(node: &TestNode, directory: &Path) -> ChildGuard {
    let (storage, file) =
        (json!({"filesystem": {"rootdirectory": directory}}), directory.join("config.yaml"));
    let log = json!({"level": "error", "accesslog": {"disabled": true}});
    fs::write(
        &file,
        json!({"version": "0.1", "log": log, "storage": storage, "http": {"addr": ADDRESS}}).to_string(),
    )
    .unwrap();
    let program = std::env::var_os("PODS_API_TEST_REGISTRY").unwrap();
    let registry = ChildGuard(node.command(program).unwrap().arg("serve").arg(file).spawn().unwrap());
    eventually("the registry to answer", TIMEOUT, || {
        let mut curl = node.command("curl").unwrap();
        curl.args(["--fail", "--noproxy", "*", ADDRESS]).output().unwrap().status.success().then_some(())
    });
    registry
}

fn xtask() -> PathBuf {
    Path::new(BINARY).with_file_name("xtask")
}

fn publish(node: &TestNode, files: &Path) -> Output {
    let arguments = ["publish", &format!("{ADDRESS}/team"), "--plain-http", "--files"];
    node.command(xtask()).unwrap().args(arguments).arg(files).output().unwrap()
}

#[track_caller]
fn expect_refusal(output: &Output, reason: &str) {
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{reason}: {output:?}"
    );
}

/// Those of the image and of the chart.
fn manifests(node: &TestNode) -> [String; 2] {
    ["pods-api", "charts/pods-api"].map(|path| {
        let name = format!("docker://{ADDRESS}/team/{path}:{VERSION}");
        succeed(node.command("skopeo").unwrap().args(["inspect", "--raw", "--tls-verify=false", &name]))
    })
}

//! kubectl in a moved pod does more than read.

use std::fs;

use super::agents::{Cluster, KUBECTL, retry};
use crate::harness::{ChildGuard, succeed};

pub(super) fn write_and_follow_log(cluster: &Cluster) {
    let kubectl = |arguments: &[&str]| {
        cluster.exec(KUBECTL.name, &[&["/opt/kubectl", "--namespace=shop"], arguments].concat())
    };
    let at_api_server = |object: &str, field: &str| {
        let output = format!("--output=jsonpath={{{field}}}");
        cluster.kubectl(&["get", "--namespace=shop", object, "--ignore-not-found", &output])
    };
    let text = format!("round {}", cluster.round);

    succeed(&mut kubectl(&["create", "configmap", "written", &format!("--from-literal=text={text}")]));
    assert_eq!(at_api_server("configmap/written", ".data.text"), text);
    succeed(&mut kubectl(&["delete", "configmap", "written", "--wait=false"]));
    assert_eq!(at_api_server("configmap/written", ".data.text"), "");
    // kubectl gets the pod from pods-api, and sends its patch to the API server.
    succeed(&mut kubectl(&["annotate", "--overwrite", "pod/web", &format!("written={text}")]));
    assert_eq!(at_api_server("pod/web", ".metadata.annotations.written"), text);

    let printed = tempfile::NamedTempFile::new().unwrap();
    let file = printed.reopen().unwrap();
    let mut logs = kubectl(&["logs", "-f", "web"]);
    let _logs = ChildGuard(logs.stderr(file.try_clone().unwrap()).stdout(file).spawn().unwrap());
    let wait_for_line = |line: &str| {
        retry(&format!("kubectl logs -f to print {line:?}"), || {
            let printed = fs::read_to_string(&printed).unwrap();
            if printed.lines().any(|other| other == line) { Ok(()) } else { Err(printed) }
        });
    };
    wait_for_line("started");
    succeed(&mut cluster.exec("web", &["sh", "-c", &format!("echo {text} >> /tmp/log")]));
    wait_for_line(&text);
}

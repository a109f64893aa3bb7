//! kubectl in a moved pod does more than read.

use std::fs;
use std::process::Command;

use pods_api_testnode::Version;
use tempfile::NamedTempFile;

use super::agents::{Cluster, KUBECTL, output, retry};
use crate::harness::{ChildGuard, succeed};

/// A command that runs in the background.
struct Running {
    /// Has its standard output and its standard error.
    file: NamedTempFile,
    _child: ChildGuard,
}

impl Running {
    fn start(command: &mut Command) -> Self {
        let file = NamedTempFile::new().unwrap();
        let stream = || file.as_file().try_clone().unwrap();
        let child = ChildGuard(command.stdout(stream()).stderr(stream()).spawn().unwrap());
        Self { file, _child: child }
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.file).unwrap()
    }

    fn has_line(&self, line: &str) -> Result<(), String> {
        let printed = self.printed();
        if printed.lines().any(|other| other == line) { Ok(()) } else { Err(printed) }
    }
}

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
    succeed(&mut kubectl(&["annotate", "--overwrite", "pod/web", &format!("written={text}")]));
    assert_eq!(at_api_server("pod/web", ".metadata.annotations.written"), text);

    let logs = Running::start(&mut kubectl(&["logs", "-f", "web"]));
    let wait_for_line =
        |line: &str| retry(&format!("kubectl logs -f to print {line:?}"), || logs.has_line(line));
    wait_for_line("started");
    succeed(&mut cluster.exec("web", &["sh", "-c", &format!("echo {text} >> /tmp/log")]));
    wait_for_line(&text);
}

/// Uses exec, attach and port-forward with each protocol that this version of Kubernetes has.
pub(super) fn open_streams(cluster: &Cluster) {
    let protocols: &[bool] = if cluster.version == Version::Oldest { &[false] } else { &[true, false] };
    for &is_websocket in protocols {
        let start = |arguments: &str| {
            let script = format!(
                "echo question | KUBECTL_REMOTE_COMMAND_WEBSOCKETS={is_websocket} \
                 KUBECTL_PORT_FORWARD_WEBSOCKETS={is_websocket} /opt/kubectl -v=6 --namespace=shop {arguments}"
            );
            Running::start(&mut cluster.exec(KUBECTL.name, &["sh", "-c", &script]))
        };
        let exec = start("exec --stdin web -- sed s/question/answer/");
        retry("the output of exec", || exec.has_line("answer"));

        let attach = start("attach web");
        retry("the output of attach", || {
            succeed(&mut cluster.exec("web", &["sh", "-c", "echo attached >> /tmp/log"]));
            attach.has_line("attached")
        });

        let port = 9000 + u16::from(is_websocket);
        let forward = start(&format!("port-forward web {port}:8080"));
        let log = retry("an answer through port-forward", || {
            let get = ["timeout", "10", "wget", "-qO-", &format!("http://127.0.0.1:{port}/log")];
            output(&mut cluster.exec(KUBECTL.name, &get)).map_err(|error| error + &forward.printed())
        });
        assert!(log.starts_with("started"), "{log}");

        // Only SPDY begins with a POST. kubectl falls back to it if it gets no WebSocket.
        for printed in [exec, attach, forward].iter().map(Running::printed) {
            assert_eq!(printed.contains("POST"), !is_websocket, "{printed}");
        }
    }
}

//! `whoami`: shows how the server identifies this caller, and which access rule admits it.

use clap::Args;
use pods_api_proto::podsapi::v1::node_client::NodeClient;
use pods_api_proto::podsapi::v1::{WhoAmIRequest, WhoAmIResponse};
use serde_json::{Value, json};

use super::ServerAddress;
use super::connect::{connect_to_pods_api, quick_call};
use super::error::ClientError;
use super::output::ReportFormat;

/// The arguments of `whoami`.
#[derive(Debug, Args)]
pub struct WhoAmI {
    /// How to print the result
    #[arg(short, long, value_enum, default_value_t)]
    output: ReportFormat,
    #[command(flatten)]
    target: ServerAddress,
}

impl WhoAmI {
    pub(super) async fn run(self) -> Result<(), ClientError> {
        let mut client = NodeClient::new(connect_to_pods_api(&self.target).await?);
        let answer = quick_call(async || client.who_am_i(WhoAmIRequest {}).await).await?;
        self.output.print(&json(&answer), |_| describe(&answer))
    }
}

fn describe(answer: &WhoAmIResponse) -> String {
    let or = |text: &str, otherwise: &str| {
        if text.is_empty() { otherwise.to_owned() } else { text.to_owned() }
    };
    let pod = match (&*answer.pod_uid, &*answer.pod_name) {
        ("", _) if answer.known => "none: a process of the host".to_owned(),
        ("", _) => "unknown: the server cannot determine which process calls, or where it runs".to_owned(),
        (uid, "") => format!("UID {uid}, name unknown"),
        (uid, name) => format!("{}/{name}, UID {uid}", answer.pod_namespace),
    };
    let container = match (&*answer.container_name, &*answer.container_id) {
        ("", id) => or(id, "none"),
        (name, id) => format!("{name}, ID {id}"),
    };
    let pid = match answer.pid {
        0 => "unknown: it is in a PID namespace that the server cannot see".to_owned(),
        pid => pid.to_string(),
    };
    format!(
        "process     {pid}\nexecutable  {}\nuser        {}\ngroup       {}\npod         {pod}\n\
         container   {container}\nadmitted by {}\n",
        or(&answer.executable, "unknown"),
        answer.uid,
        answer.gid,
        or(&answer.rule, "no rule: the server rejects all other calls"),
    )
}

/// Converts the answer as protobuf's JSON mapping does, but includes fields with default values.
fn json(answer: &WhoAmIResponse) -> Value {
    json!({
        "pid": answer.pid, "uid": answer.uid, "gid": answer.gid, "known": answer.known, "podUid": answer.pod_uid,
        "podNamespace": answer.pod_namespace, "podName": answer.pod_name, "containerId": answer.container_id,
        "containerName": answer.container_name, "rule": answer.rule, "executable": answer.executable,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(answer: &WhoAmIResponse, name: &str) -> String {
        let text = describe(answer);
        let found = text.lines().find_map(|line| line.strip_prefix(name));
        found.unwrap_or_else(|| panic!("{name} in {text}")).trim().to_owned()
    }

    #[test]
    fn caller_in_a_pod_is_shown_with_pod_and_container() {
        let mut answer = WhoAmIResponse {
            pid: 7,
            known: true,
            pod_uid: "u-1".into(),
            pod_namespace: "shop".into(),
            pod_name: "web".into(),
            container_id: "c0ffee".into(),
            container_name: "main".into(),
            rule: "namespace=shop".into(),
            ..Default::default()
        };
        assert_eq!(line(&answer, "pod "), "shop/web, UID u-1");
        assert_eq!(line(&answer, "container"), "main, ID c0ffee");
        assert_eq!(line(&answer, "admitted by"), "namespace=shop");
        answer.pod_name.clear();
        answer.container_name.clear();
        assert_eq!(line(&answer, "pod "), "UID u-1, name unknown");
        assert_eq!(line(&answer, "container"), "c0ffee");
    }

    #[test]
    fn unknown_callers_and_host_processes_are_distinguished() {
        let mut answer = WhoAmIResponse::default();
        assert!(line(&answer, "pod ").starts_with("unknown"));
        assert!(line(&answer, "process").starts_with("unknown"));
        assert!(line(&answer, "admitted by").starts_with("no rule"));
        answer.known = true;
        assert!(line(&answer, "pod ").starts_with("none"));
    }
}

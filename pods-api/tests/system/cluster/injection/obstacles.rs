//! The manual's check before a move finds the policies of a cluster that would stop the moved agent.

use pods_api_testnode::TestNode;

use super::create;
use crate::cluster::moved::agents::output;
use crate::cluster::served::TIMEOUT;
use crate::harness::eventually;
use crate::support::documents::commands;

const AGENT: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: fluentd}
spec:
  selector: {matchLabels: {app: fluentd}}
  template:
    metadata: {labels: {app: fluentd}}
    spec:
      nodeSelector: {pool: none}
      containers: [{name: fluentd, image: fluentd}]
      volumes: [{name: logs, hostPath: {path: /var/log}}]
";

const POLICIES: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: host-paths}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {app: fluentd}}
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - expression: object.spec.volumes.all(it, !has(it.hostPath) || it.hostPath.path == '/var/log')
      message: this host path is not allowed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: host-paths}
spec: {policyName: host-paths, validationActions: [Deny]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-the-api-server}
spec: {podSelector: {}, policyTypes: [Egress], egress: [{ports: [{port: 6443}]}]}
";

pub(super) fn expect_printed_check_to_find_them(node: &TestNode) {
    let script = commands("docs/proxy/overview.md", "## Move an agent");
    let check = || output(node.command("sh").unwrap().args(["-c", &format!("{{ {script}; }} 2>&1")]));
    create(node, &[], AGENT).unwrap();
    let said = check().unwrap();
    assert!(said.contains("created (server dry run)") && !said.contains("Warning"), "{said}");

    create(node, &[], POLICIES).unwrap();
    let said = eventually("the policy to apply", TIMEOUT, || {
        Some(check().unwrap()).filter(|said| said.contains("this host path is not allowed"))
    });
    assert!(said.contains("only-the-api-server") && said.contains("6443"), "{said}");
}

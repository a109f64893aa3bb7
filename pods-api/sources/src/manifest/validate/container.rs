//! Validates containers and init containers.

use std::collections::{HashMap, HashSet};

use pods_api_wire::{TreeNode, Value};

use super::super::problem::FieldPath;
use super::{Validator, entries, items, number, syntax, text};

const PORTS: std::ops::RangeInclusive<i64> = 1..=65_535;

/// The names and host ports of the containers so far. Each can be used only once in a pod.
#[derive(Default)]
struct UsedNames<'a> {
    names: HashSet<&'a str>,
    /// The protocol, the IP address and the number of each port.
    host_ports: HashSet<(&'a str, &'a str, i64)>,
}

impl Validator {
    /// Validates all containers of a pod spec. `volumes` are the names of the pod's volumes.
    pub(super) fn check_containers(&mut self, spec: &TreeNode, volumes: &HashSet<&str>, at: &FieldPath<'_>) {
        if spec.get("containers").is_none_or(|list| list.items().is_empty()) {
            self.add_problem(spec, &at.field("containers"), "a pod must have at least one container");
        }
        if let Some(ephemeral) = spec.get("ephemeralContainers").filter(|list| !list.items().is_empty()) {
            let reason = "ephemeral containers can only be added to a running pod";
            self.add_problem(ephemeral, &at.field("ephemeralContainers"), reason);
        }

        let host_network = spec.get("hostNetwork").is_some_and(|node| node.value == Value::Bool(true));
        let mut used = UsedNames::default();
        for list in ["containers", "initContainers"] {
            let at = at.field(list);
            for (container, at) in items(spec, list, &at) {
                self.check_container(container, volumes, &at);
                self.check_unique(&mut used.names, text(container, "name"), container, &at.field("name"));
                if list == "initContainers" {
                    // Init containers run one after another, so they can use the same ports of the host.
                    self.check_init_container(container, &at);
                } else {
                    self.check_host_ports(container, host_network, &mut used, &at);
                }
            }
        }
    }

    /// Checks that an init container has no probes and hooks, unless it is a sidecar.
    fn check_init_container(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        let is_sidecar = text(container, "restartPolicy") == "Always";
        if is_sidecar {
            return;
        }
        for field in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
            if let Some(node) = container.get(field) {
                let reason = "an init container can have this only with restartPolicy Always";
                self.add_problem(node, &at.field(field), reason);
            }
        }
    }

    /// Checks what applies to containers and init containers alike.
    fn check_container(&mut self, container: &TreeNode, volumes: &HashSet<&str>, at: &FieldPath<'_>) {
        self.check_required(container, "name", at, syntax::DNS_LABEL);
        self.check_image(container, at);
        self.check_one_of(container, "imagePullPolicy", at, &["Always", "IfNotPresent", "Never"]);
        self.check_one_of(container, "terminationMessagePolicy", at, &["File", "FallbackToLogsOnError"]);
        self.check_one_of(container, "restartPolicy", at, &["", "Always", "OnFailure", "Never"]);
        self.check_ports(container, at);
        self.check_environment(container, at);
        self.check_mounts(container, volumes, at);
        self.check_resources(container, at);
        self.check_probes(container, at);
        self.check_hooks(container, at);
    }

    fn check_image(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        // If the field is missing, the problem has the line of the container.
        let node = container.get("image").unwrap_or(container);
        let image = node.as_str().unwrap_or_default();
        if image.is_empty() {
            self.add_problem(node, &at.field("image"), "is required");
        } else if image.trim() != image {
            self.add_problem(node, &at.field("image"), "must not begin or end with white space");
        }
    }

    fn check_probes(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        for field in ["livenessProbe", "readinessProbe", "startupProbe"] {
            let Some(probe) = container.get(field) else { continue };
            let at = at.field(field);
            self.check_probe(probe, &at);
            if field != "readinessProbe" && probe.get("successThreshold").and_then(number) != Some(1) {
                self.add_problem(probe, &at.field("successThreshold"), "must be 1");
            }
        }
    }

    fn check_hooks(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        let Some(lifecycle) = container.get("lifecycle") else { return };
        let at = at.field("lifecycle");
        for hook in ["postStart", "preStop"] {
            if let Some(handler) = lifecycle.get(hook) {
                self.check_handler(handler, &["exec", "httpGet", "tcpSocket", "sleep"], &at.field(hook));
            }
        }
    }

    fn check_ports(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        let mut names = HashSet::new();
        let at = at.field("ports");
        for (port, at) in items(container, "ports", &at) {
            if port.get("containerPort").is_none() {
                self.add_problem(port, &at.field("containerPort"), "is required");
            }
            self.check_range(port, "containerPort", &at, PORTS);
            self.check_range(port, "hostPort", &at, 0..=*PORTS.end());
            self.check_one_of(port, "protocol", &at, &["TCP", "UDP", "SCTP"]);
            self.check_optional(port, "name", &at, syntax::PORT_NAME);
            self.check_unique(&mut names, text(port, "name"), port, &at.field("name"));
        }
    }

    /// Checks that a container's host ports are not in `used`, and adds them. In the network of the host,
    /// each must also be equal to its container port.
    fn check_host_ports<'a>(
        &mut self,
        container: &'a TreeNode,
        host_network: bool,
        used: &mut UsedNames<'a>,
        at: &FieldPath<'_>,
    ) {
        let at = at.field("ports");
        for (port, at) in items(container, "ports", &at) {
            let container_port = port.get("containerPort").and_then(number).unwrap_or(0);
            let host_port = port.get("hostPort").and_then(number).unwrap_or(0);
            if host_network && host_port != container_port {
                let reason = "must be the containerPort, because hostNetwork is set";
                self.add_problem(port, &at.field("hostPort"), reason);
            }

            if host_port == 0 {
                continue;
            }
            let is_new = used.host_ports.insert((text(port, "protocol"), text(port, "hostIP"), host_port));
            if !is_new {
                self.add_problem(port, &at.field("hostPort"), "is used twice");
            }
        }
    }

    fn check_environment(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        let env = at.field("env");
        for (variable, at) in items(container, "env", &env) {
            self.check_required(variable, "name", &at, syntax::VARIABLE_NAME);
            let Some(source) = variable.get("valueFrom") else { continue };
            let at = at.field("valueFrom");
            if !text(variable, "value").is_empty() {
                self.add_problem(source, &at, "cannot be combined with a value");
            }
            const SOURCES: [&str; 5] =
                ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];
            self.check_exactly_one(source, &SOURCES, &at);
            for field in ["configMapKeyRef", "secretKeyRef"] {
                if let Some(node) = source.get(field) {
                    self.add_notice(node, &at.field(field));
                }
            }
        }

        let env_from = at.field("envFrom");
        for (source, at) in items(container, "envFrom", &env_from) {
            self.check_exactly_one(source, &["configMapRef", "secretRef"], &at);
            self.add_notice(source, &at);
        }
    }

    fn check_mounts(&mut self, container: &TreeNode, volumes: &HashSet<&str>, at: &FieldPath<'_>) {
        let mut paths = HashSet::new();
        let mounts = at.field("volumeMounts");
        for (mount, at) in items(container, "volumeMounts", &mounts) {
            self.check_volume_name(mount, volumes, &at);
            if text(mount, "mountPath").is_empty() {
                self.add_problem(mount, &at.field("mountPath"), "is required");
            }
            self.check_unique(&mut paths, text(mount, "mountPath"), mount, &at.field("mountPath"));
            for field in ["subPath", "subPathExpr"] {
                self.check_no_parent_directory(mount, text(mount, field), &at.field(field));
            }
        }

        let devices = at.field("volumeDevices");
        for (device, at) in items(container, "volumeDevices", &devices) {
            self.check_volume_name(device, volumes, &at);
            self.check_path(device, "devicePath", &at);
        }
    }

    fn check_volume_name(&mut self, mount: &TreeNode, volumes: &HashSet<&str>, at: &FieldPath<'_>) {
        let name = text(mount, "name");
        let node = mount.get("name").unwrap_or(mount);
        if name.is_empty() {
            self.add_problem(node, &at.field("name"), "is required");
        } else if !volumes.contains(name) {
            self.add_problem(node, &at.field("name"), "is not the name of a volume of the pod");
        }
    }

    /// Checks the names and quantities of limits and requests, that no request is above its limit, and that
    /// there are no claims.
    fn check_resources(&mut self, container: &TreeNode, at: &FieldPath<'_>) {
        let Some(resources) = container.get("resources") else { return };
        let at = at.field("resources");
        let mut limits = HashMap::new();
        for list in ["limits", "requests"] {
            let at = at.field(list);
            for (name, node) in entries(resources, list) {
                let at = at.key(name);
                self.check_key_syntax(name, node, &at, syntax::QUALIFIED_NAME);
                let Some(quantity) = self.check_quantity(node, &at) else { continue };
                if list == "limits" {
                    limits.insert(name, quantity);
                } else if limits.get(name).is_some_and(|limit| quantity > *limit) {
                    self.add_problem(node, &at, "is more than the limit");
                }
            }
        }

        if let Some(claims) = resources.get("claims").filter(|claims| !claims.items().is_empty()) {
            self.add_problem(claims, &at.field("claims"), "a static pod cannot use resource claims");
        }
    }

    fn check_probe(&mut self, probe: &TreeNode, at: &FieldPath<'_>) {
        self.check_handler(probe, &["exec", "httpGet", "tcpSocket", "grpc"], at);
        self.check_range(probe, "initialDelaySeconds", at, 0..=i64::MAX);
        for field in ["timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold"] {
            self.check_range(probe, field, at, 1..=i64::MAX);
        }
    }

    /// Checks that a probe or a hook has exactly one of the actions in `kinds`, and the port and the scheme
    /// of an action that connects to the pod.
    fn check_handler(&mut self, handler: &TreeNode, kinds: &[&str], at: &FieldPath<'_>) {
        self.check_exactly_one(handler, kinds, at);
        for field in ["httpGet", "tcpSocket"] {
            let Some(action) = handler.get(field) else { continue };
            let at = at.field(field);
            match action.get("port") {
                None => self.add_problem(action, &at.field("port"), "is required"),
                Some(port) if port.as_str().is_some() => {
                    self.check_optional(action, "port", &at, syntax::PORT_NAME);
                }
                Some(_) => self.check_range(action, "port", &at, PORTS),
            }
            if field == "httpGet" {
                self.check_one_of(action, "scheme", &at, &["HTTP", "HTTPS"]);
            }
        }
    }

    fn check_exactly_one(&mut self, message: &TreeNode, fields: &[&str], at: &FieldPath<'_>) {
        match fields.iter().filter(|field| message.get(field).is_some()).count() {
            1 => {}
            0 => self.add_problem(message, at, format!("one of {} is required", fields.join(", "))),
            _ => self.add_problem(message, at, format!("only one of {} is allowed", fields.join(", "))),
        }
    }
}

//! The configuration files of containerd, its network plugins and the kubelet.

use std::fs;
use std::path::Path;

use crate::namespaces::outside;
use crate::node::SANDBOX_IMAGE;
use crate::slot::Slot;
use crate::{NodeError, Options, Version};

pub(crate) const POD_SUBNET: &str = "10.244.0.0/16";

/// Writes all configuration files without credentials.
pub(crate) fn write(slot: Slot, options: Options) -> Result<(), NodeError> {
    let state = &slot.state();
    let files = [
        ("/etc/containerd/config.toml", containerd()),
        ("/etc/cni/net.d/10-pods.conflist", network()),
        ("/var/lib/kubelet/config.yaml", kubelet(slot, options)),
        // The node has no name server, and cannot reach that of the machine.
        ("/var/lib/kubelet/resolv.conf", "nameserver 127.0.0.1\n".to_owned()),
    ];
    for (path, text) in files {
        let path = outside(state, Path::new(path));
        fs::write(&path, text).map_err(NodeError::at("writing", &path))?;
    }
    let manifests = outside(state, Path::new("/etc/kubernetes/manifests"));
    fs::create_dir(&manifests).map_err(NodeError::at("creating", &manifests))
}

/// Test machines may lack AppArmor and huge pages, so these are disabled. Lowering the OOM score is disabled,
/// too, because it needs a capability that containers do not have.
///
/// containerd 1.6 knows no later format than version 2, and 2.x converts it.
fn containerd() -> String {
    format!(
        r#"version = 2
[plugins."io.containerd.internal.v1.opt"]
  path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{SANDBOX_IMAGE}"
  disable_apparmor = true
  disable_hugetlb_controller = true
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = false
"#
    )
}

fn network() -> String {
    r#"{"cniVersion": "0.4.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "pods0", "isGateway": true, "ipMasq": false,
  "ipam": {"type": "host-local", "ranges": [[{"subnet": "SUBNET"}]], "routes": [{"dst": "0.0.0.0/0"}]}
}]}
"#
    .replace("SUBNET", POD_SUBNET)
}

/// The settings of kubeadm that are not the default, and settings for development machines: the kubelet must
/// also run with cgroup v1, swap and a full disk.
fn kubelet(slot: Slot, options: Options) -> String {
    let cgroup_root = if options.is_in_container { "/kubelet".to_owned() } else { slot.cgroup_root() };
    let endpoint = options.runtime.endpoint();
    // A kubelet does not start with a feature gate that it does not know.
    let of_version = match options.version {
        Version::Newest => {
            format!("featureGates: {{PodsAPI: {}}}\nfailCgroupV1: false", options.kubelet_pods_api)
        }
        Version::Oldest => String::new(),
    };
    format!(
        "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/kubernetes/manifests
containerRuntimeEndpoint: {endpoint}
cgroupDriver: cgroupfs
cgroupRoot: {cgroup_root}
resolvConf: /var/lib/kubelet/resolv.conf
volumePluginDir: /var/lib/kubelet/volume-plugins
authentication:
  anonymous: {{enabled: false}}
  webhook: {{enabled: true}}
  x509: {{clientCAFile: /etc/kubernetes/pki/ca.crt}}
authorization: {{mode: Webhook}}
{of_version}
failSwapOn: false
enforceNodeAllocatable: []
localStorageCapacityIsolation: {}
volumeStatsAggPeriod: 5s
evictionHard: {{nodefs.available: 1%, imagefs.available: 1%}}
",
        options.local_storage_limits
    )
}

//! Injects arbitrary manifests. A second run changes nothing, and `--remove` gives the objects back.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pods_api_cli::inject::testing::check;

/// Starts of manifests. Without them, the fuzzer would need long to find a pod.
const STARTS: [&str; 4] = [
    "",
    "kind: Pod\nspec:\n  containers:\n  - &a\n    env: &b\n    - name: KUBERNETES_SERVICE_HOST\n",
    "kind: Job\nspec:\n template:\n  spec: {containers: [{}]}\n  metadata:\n   labels:",
    r#"{"kind": "Pod", "spec": {"containers": [{"#,
];

fuzz_target!(|data: &[u8]| {
    for start in STARTS {
        check(&[start.as_bytes(), data].concat());
    }
});

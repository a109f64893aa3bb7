//! Takes the version of Kubernetes from the module that builds it, because the version names the cached
//! programs.

// Cargo reads the instructions of a build script from stdout.
#![allow(clippy::print_stdout)]

fn main() {
    let module = include_str!("kubernetes/go.mod");
    let after = |text| module.split(text).nth(1).and_then(|rest| rest.split_whitespace().next());
    let version = after("k8s.io/kubernetes v1.").expect("go.mod requires Kubernetes");
    assert_eq!(after("=> k8s.io/api v0."), Some(version), "raise the `replace` lines of go.mod, too");
    println!("cargo::rerun-if-changed=build.rs\ncargo::rustc-env=KUBERNETES_VERSION=1.{version}");
}

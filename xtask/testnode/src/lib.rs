//! A real one-node Kubernetes on the developer's machine: etcd, kube-apiserver, kube-controller-manager,
//! kube-scheduler, kubelet and containerd, with the files and addresses of a node that kubeadm set up.
//!
//! [`TestNode::start`] takes about six seconds. The node has separate network and mount namespaces, so other
//! programs on the machine do not see its `/etc/kubernetes`, its `/run/containerd` or its API server at
//! `https://10.0.0.1`. Programs that run on the node ([`TestNode::command`]) find all files and addresses of
//! a normal node. The node is removed when the [`TestNode`] is dropped, and also when its process ends or is
//! killed.
//!
//! Several nodes can run side by side. Each has its own files and cgroups, but they share the machine's
//! process IDs. So search [`TestNode::processes`] for a process, and not `/proc`.
//!
//! [`TestNode::start_containerd`] starts a node with containerd alone, for tests that create pods themselves.
//!
//! It needs root, Linux with cgroup v2 mounted (hybrid mode is enough), and what
//! `cargo xtask setup --for cluster` installs.
//!
//! It must not know the server's code, only its program.

#![forbid(unsafe_code)]

pub mod cgroups;
mod child;
mod clients;
mod component;
mod configuration;
mod control;
mod credentials;
pub mod crio;
mod error;
mod evented_pleg;
mod image;
mod janitor;
mod lock;
mod logind;
mod namespaces;
mod needs;
mod node;
pub mod programs;
mod reboot;
mod requirements;
mod seeds;
mod skip;
mod slot;
pub mod slow_tools;
mod worker;

pub use child::stop_child;
pub use clients::Clients;
pub use component::Component;
pub use error::NodeError;
pub use image::{Image, architecture, library_paths, shared_libraries};
pub use lock::NodeLock;
pub use logind::Logind;
pub use needs::{Need, can_run};
pub use node::{NODE_NAME, Options, Runtime, TEST_IMAGE, TestNode, Version};
pub use requirements::check_machine;
pub use seeds::seeds;
pub use skip::{SKIPPED_TESTS, cannot_run};
pub use worker::WORKER_NAME;

//! Names and help texts of all metrics, by module.
//!
//! Each module keeps its own plain counters, and a scrape reads them. So no value is stored twice, and no
//! other module depends on the exposition format.

mod access;
mod kernel;
mod pods;
mod process;
mod requests;
mod scrape;
mod sources;
mod transport;

pub(crate) use access::access;
pub(crate) use kernel::{ebpf, kernel};
pub(crate) use pods::{namespaces, outage, store, watch};
pub(crate) use process::{caches, checks, cpu_wait, log, memory_limit, process};
pub(crate) use requests::{agents, kubernetes_requests, refusals, requests, shares};
pub(crate) use scrape::{Families, Scrape};
pub(crate) use sources::{api_server, clock, manifests, runtime, source_ages, upstream};
pub(crate) use transport::transport;

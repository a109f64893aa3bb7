//! An arbitrary request of an agent, and arbitrary events of namespaces, never panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use pods_api_proxy::fuzzing::{apply_events, route_request};

fuzz_target!(|data: &[u8]| {
    route_request(&String::from_utf8_lossy(data));
    apply_events(data);
});

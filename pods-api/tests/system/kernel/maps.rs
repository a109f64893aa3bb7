//! Tests of the entries that the server writes to the map `pods_cgroups`.

use std::time::{Duration, Instant};

use pods_api_core::pod::CgroupId;
use pods_api_sources::kernel::{CgroupMap as _, CgroupOwner, DEFAULT_RING_BYTES};

use super::Programs;

/// The size of the larger map. 1,000 pods of four containers have 11,000 cgroups with crun.
const MAX_ENTRIES: u64 = 16_384;
/// An ID that no cgroup has.
const FIRST: u64 = 1 << 40;

#[test]
fn entry_is_retried_if_the_map_is_full() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let entry = CgroupOwner { pod: "podx".into(), container: Some("c1".into()), name: None };
    let mut put = |number: u64| programs.0.map.put(CgroupId(FIRST + number), &entry);
    assert!((0..MAX_ENTRIES).all(&mut put));
    assert!(!put(MAX_ENTRIES) && !put(MAX_ENTRIES));
    assert_eq!(programs.0.status.map_failures(), 2);
    assert_eq!(programs.0.status.problems(Instant::now()).len(), 1);
    assert!(programs.0.status.problems(Instant::now() + Duration::from_secs(60)).is_empty());
    programs.0.map.remove(CgroupId(FIRST));
    assert!(programs.0.map.put(CgroupId(FIRST + MAX_ENTRIES), &entry));
}

#[test]
fn entry_that_is_too_long_is_not_retried() {
    let Some(mut programs) = Programs::load(DEFAULT_RING_BYTES) else { return };
    let entry =
        CgroupOwner { pod: "podx".into(), container: Some("c".repeat(100).as_str().into()), name: None };
    assert!(programs.0.map.put(CgroupId(FIRST), &entry));
    assert_eq!(programs.0.status.map_failures(), 1);
}

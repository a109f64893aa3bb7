//! Tests of what a cache allocates. The cache and the server run on the thread of the test.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::net::Ipv4Addr;

use pods_api_client::Cache;
use pods_api_client::fake::{self, PodBuilder};
use pods_api_client::k8s::io::api::core::v1::{ContainerStatus, PodIp};
use pods_api_proto::v1alpha1::EventType;

use crate::server::FakeServer;
use crate::{catch_up, pod};

thread_local! {
    static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
    static FREED_BYTES: Cell<usize> = const { Cell::new(0) };
}

struct Metered;

#[global_allocator]
static ALLOCATOR: Metered = Metered;

// SAFETY: every call is passed on to the system's allocator. The thread-local counters need no allocation.
unsafe impl GlobalAlloc for Metered {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.set(ALLOCATED_BYTES.get() + layout.size());
        // SAFETY: the caller has the same obligations.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        FREED_BYTES.set(FREED_BYTES.get() + layout.size());
        // SAFETY: the caller has the same obligations.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Returns the result of a read, which must allocate nothing.
pub(crate) fn without_allocation<T>(read: impl FnOnce() -> T) -> T {
    let before = ALLOCATED_BYTES.get();
    let result = read();
    assert_eq!(ALLOCATED_BYTES.get(), before);
    result
}

#[tokio::test]
async fn memory_is_flat_over_a_hundred_thousand_pods_and_reads_allocate_nothing() {
    let mut server = FakeServer::start();
    let cache = Cache::start(server.options());
    let _stalled = cache.changes();
    let call = server.accept("0").await;
    call.sync(&[], 1).await;
    let mut heap = Vec::new();
    for numbers in [0..20_000, 20_000..100_000] {
        for number in numbers.clone() {
            let id = number.to_string();
            let mut pod = pod(&id, &id);
            let status = pod.status.get_or_insert_default();
            status.pod_i_ps.push(PodIp { ip: Some(Ipv4Addr::from_bits(number).to_string()) });
            status.container_statuses.push(ContainerStatus { container_id: Some(id), ..Default::default() });
            call.send(EventType::Added, &pod, 2).await;
            pod.status = None;
            call.send(EventType::Deleted, &pod, 2).await;
        }
        catch_up(&cache, &call, &format!("after {numbers:?}")).await;
        heap.push(ALLOCATED_BYTES.get() - FREED_BYTES.get());
    }
    // A hash table can double once, when its deleted slots have filled it.
    assert!(heap[1] < heap[0] + heap[0] / 10, "{heap:?}");

    let (id, ip) = ("99999", Ipv4Addr::from_bits(99_999).into());
    let found = without_allocation(|| {
        [cache.by_container_id(id), cache.by_ip(ip), cache.by_name("", id), cache.by_uid(id)]
    });
    assert!(found.iter().all(Option::is_some), "{found:?}");
    let (cache, _) = fake::cache([PodBuilder::new("shop", "web").ip(ip).build()]);
    without_allocation(|| cache.owner_of_ip(ip)).unwrap();
}

//! Tests that the store has the pods of the API server after thousands of random changes and faults.

use fastrand::Rng;
use pods_api_wire::varint::put_length_field;
use serde_json::json;

use super::*;

const STEPS: usize = 5000;
const MAX_PODS: u64 = 30;

fn new_pod(random: &mut Rng, step: usize) -> Object {
    let uid = format!("{:04x}-{step}", random.u64(..1 << 16));
    let mut pod = Object::pod(&uid);
    match random.u64(..8) {
        // A pod of another node.
        0 => pod.json["spec"]["nodeName"] = json!("node-2"),
        1 => {
            pod.json["metadata"]["annotations"] =
                json!({"kubernetes.io/config.mirror": format!("static-{step}")});
        }
        2 => put_length_field(&mut pod.unknown, 200, uid.as_bytes()),
        _ => {}
    }
    pod
}

fn change_pods(cluster: &mut Cluster, random: &mut Rng, step: usize) {
    let existing = cluster.all("pods").count() as u64;
    let chosen = (existing > 0).then(|| {
        let uid = cluster.all("pods").nth(random.u64(..existing) as usize);
        uid.expect("there are that many").uid().to_owned()
    });
    match (random.u64(..10), chosen) {
        (0..3, _) if existing < MAX_PODS => drop(cluster.put("pods", new_pod(random, step))),
        (0..5, Some(uid)) => cluster.delete("pods", &uid),
        (5..8, Some(uid)) => cluster.label(&uid, &random.u64(..5).to_string()),
        _ => cluster.bookmark(),
    }
}

fn cause_fault(fixture: &Fixture, random: &mut Rng) {
    let disruptions = [Disruption::Close, Disruption::Cut, Disruption::Truncate, Disruption::Expire];
    fixture.server.change(|cluster| match random.u64(..8) {
        0..4 => cluster.disrupt(disruptions[random.u64(..4) as usize]),
        4 => {
            cluster.compact();
            cluster.disrupt(Disruption::Close);
        }
        5 => {
            let (code, reason) =
                [(429, "TooManyRequests"), (500, "InternalError"), (401, "Unauthorized"), (410, "Gone")]
                    [random.u64(..4) as usize];
            cluster.refuse("/pods", code, reason);
            cluster.disrupt(Disruption::Cut);
        }
        6 => {
            cluster.no_streaming_lists = !cluster.no_streaming_lists;
            cluster.compact();
            cluster.disrupt(Disruption::Expire);
        }
        _ => {
            // The cache of the API server becomes outdated, or current again.
            let pods = cluster.all("pods").cloned().collect();
            cluster.stale = match cluster.stale {
                Some(_) => None,
                None => Some((cluster.version, pods)),
            };
        }
    });
}

#[tokio::test(start_paused = true)]
async fn store_has_the_pods_of_the_api_server_after_random_faults() {
    let seed = match std::env::var("PODS_API_TEST_SEED") {
        Ok(seed) => seed.parse().expect("PODS_API_TEST_SEED is a number"),
        Err(_) => fastrand::u64(..),
    };
    // The output appears if the test fails.
    println!("PODS_API_TEST_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let fixture = Fixture::start(|_| {});
    for step in 0..STEPS {
        if random.u64(..20) == 0 {
            cause_fault(&fixture, &mut random);
        } else {
            fixture.server.change(|cluster| change_pods(cluster, &mut random, step));
        }
        tokio::task::yield_now().await;
        if random.u64(..50) == 0 {
            fixture.eventually_equal().await;
        }
    }
    fixture.eventually_equal().await;
    let report = fixture.report();
    assert!(report.lists > 10 && report.watches > 50, "{report:?}");
}

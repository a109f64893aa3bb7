//! The server takes no events away from other subscribers of the runtime, such as the kubelet.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pods_api_proto::containerd::events::TaskExit;
use pods_api_proto::containerd::services::events::v1::SubscribeRequest;
use pods_api_proto::containerd::services::events::v1::events_client::EventsClient;
use pods_api_proto::runtime::v1 as cri;
use pods_api_proto::runtime::v1::runtime_service_client::RuntimeServiceClient;
use prost::Message as _;
use tokio::sync::mpsc;

use super::ContainerdFixture;
use crate::harness::{TIMEOUT, cannot_run, eventually};
use crate::support::runtime::node::{self, ContainerOptions, IMAGE, SandboxOptions, missing};

const CONTAINERS: usize = 12;

/// The IDs of the containers whose exits a subscriber has received.
type ReceivedIds = Arc<Mutex<Vec<String>>>;

#[test]
fn every_subscriber_gets_every_event() {
    if let Some(why) = missing() {
        return cannot_run(&why);
    }
    let mut fixture = ContainerdFixture::new();
    let version = fixture.node.kubelet().version().unwrap();
    let socket = fixture.node.socket();
    let mut subscribers = vec![follow_native(&socket), follow_native(&socket)];
    // containerd 1.7 sends each CRI event to one subscriber only, which has to be the kubelet.
    if !version.starts_with("1.6") {
        subscribers.push(follow_cri(&socket));
    }
    let uid = "crowd";
    let names: Vec<_> = (0..CONTAINERS).map(|number| format!("c{number:02}")).collect();
    let containers: Vec<_> = names.iter().map(|name| format!("{{name: {name}, image: '{IMAGE}'}}")).collect();
    fixture.write_pod(uid, &format!("restartPolicy: Never, containers: [{}]", containers.join(", ")));
    let options = SandboxOptions { is_host_network: true, ..SandboxOptions::default() };
    let sandbox = fixture.node.run_sandbox(uid, uid, 0, options);
    // Containers exit until all subscribers have received an exit.
    let mut attempt = 0;
    eventually("all subscribers to receive an exit", TIMEOUT, || {
        let probe =
            ContainerOptions { attempt, ..ContainerOptions::new("probe", &["/bin/sh", "-c", "exit 0"]) };
        let probe = fixture.node.run_container(&sandbox, &probe);
        attempt += 1;
        let all_received =
            || subscribers.iter().all(|seen: &ReceivedIds| seen.lock().unwrap().contains(&probe));
        let end = Instant::now() + Duration::from_secs(1);
        while Instant::now() < end && !all_received() {
            std::thread::sleep(Duration::from_millis(5));
        }
        all_received().then_some(())
    });
    let mut ids = Vec::new();
    let mut shown = String::from("Failed");
    for (number, name) in names.iter().enumerate() {
        let script = format!("exit {number}");
        let id =
            fixture.node.run_container(&sandbox, &ContainerOptions::new(name, &["/bin/sh", "-c", &script]));
        let reason = if number == 0 { "Completed" } else { "Error" };
        shown.push_str(&format!(" {name}:{number}/{reason}({id}) r0"));
        ids.push(id);
    }
    fixture.wait_for(uid, &shown, &[]);
    for (number, subscriber) in subscribers.iter().enumerate() {
        eventually(&format!("subscriber {number} to have every exit"), TIMEOUT, || {
            let seen = subscriber.lock().unwrap();
            ids.iter().all(|id| seen.contains(id)).then_some(())
        });
    }
    // The server received them, too: with events, it lists only every 30 s.
    assert!(fixture.server.http("/readyz?verbose").1.contains("events: containerd"));
    eprintln!("containerd {version}: {} subscribers beside the server", subscribers.len());
}

fn follow_native(socket: &Path) -> ReceivedIds {
    follow(socket, |channel, into| async move {
        let filters = vec!["topic==\"/tasks/exit\"".to_owned()];
        let mut events =
            EventsClient::new(channel).subscribe(SubscribeRequest { filters }).await.ok()?.into_inner();
        while let Some(envelope) = events.message().await.ok()? {
            into.send(TaskExit::decode(&*envelope.event?.value).ok()?.container_id).ok()?;
        }
        None
    })
}

fn follow_cri(socket: &Path) -> ReceivedIds {
    follow(socket, |channel, into| async move {
        let mut client = RuntimeServiceClient::new(channel);
        let events = client.get_container_events(cri::GetEventsRequest {}).await.ok()?;
        let mut events = events.into_inner();
        while let Some(event) = events.message().await.ok()? {
            if event.container_event_type() == cri::ContainerEventType::ContainerStoppedEvent {
                into.send(event.container_id).ok()?;
            }
        }
        None
    })
}

/// Collects the container IDs from a subscription on a new connection. Ends with the runtime.
fn follow<F: Future<Output = Option<()>>>(
    socket: &Path,
    subscribe: impl FnOnce(tonic::transport::Channel, mpsc::UnboundedSender<String>) -> F + Send + 'static,
) -> ReceivedIds {
    let seen = ReceivedIds::default();
    let (socket, into) = (socket.to_owned(), seen.clone());
    std::thread::spawn(move || {
        node::executor().block_on(async {
            let channel = node::connect(&socket).await.unwrap();
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let collect = async {
                while let Some(id) = receiver.recv().await {
                    into.lock().unwrap().push(id);
                }
            };
            tokio::join!(subscribe(channel, sender), collect);
        });
    });
    seen
}

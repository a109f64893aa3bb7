//! The clients. Each reports what it sees to the [`rules`].

use std::cell::Cell;

use super::node::Responder;
use super::rules::Observer;
use super::*;

/// The token of the twin.
pub(super) const TWIN: &str = "twin";

/// Without it, the clock would stand still during a loop.
const LATENCY: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the time for which pods-api reuses an RBAC decision.
const POLL_INTERVAL: Duration = Duration::from_secs(11);
const MAX_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientKind {
    /// As client-go: it resumes its watch, and waits before it lists again. It selects its node.
    Informer,
    /// As Fluentd: it lists all pods after each watch, without a delay after 410.
    Relister,
    /// As kr8s: it gets a pod, and watches its name. After 410, it repeats that without a delay.
    GetThenWatch,
    /// As Fluent Bit: it gets one pod after the other.
    Getter,
    /// It polls `/pods`. Its twin lists the pods of the node.
    Poller,
}

pub(super) struct Client {
    world: Rc<World>,
    pub(super) token: String,
    observer: RefCell<Observer>,
    delay: Cell<Duration>,
}

/// How a watch has ended.
#[derive(PartialEq, Eq)]
enum WatchEnd {
    Closed,
    Expired,
    /// The client can resume it after a delay.
    Interrupted,
    Failed,
}

impl ClientKind {
    pub(super) const ALL: [Self; 5] =
        [Self::Informer, Self::Relister, Self::GetThenWatch, Self::Getter, Self::Poller];
}

impl Client {
    pub(super) fn new(world: Rc<World>, is_moved: bool) -> Self {
        let token = if is_moved { token_of(NAMES[0]) } else { TWIN.to_owned() };
        Self { observer: Observer::new(world.clone(), is_moved).into(), world, token, delay: SECOND.into() }
    }

    pub(super) fn name(&self) -> &'static str {
        self.observer.borrow().name()
    }

    pub(super) fn is_current(&self) -> bool {
        self.observer.borrow().is_current()
    }

    /// Starts anew with each restart of the agent's container.
    pub(super) async fn run(&self) {
        let mut restarts = self.world.restarts.subscribe();
        loop {
            let count = restarts.borrow()[0];
            tokio::select! {
                biased;
                _ = restarts.wait_for(|counts| counts[0] > count) => self.observer.borrow_mut().forget(),
                () = self.read_pods() => {}
            }
        }
    }

    async fn read_pods(&self) {
        const OF_NODE: &str = "/api/v1/pods?fieldSelector=spec.nodeName%3Dnode-1&";
        let History { client, view, .. } = self.world.history;
        let (is_twin, mut version) = (self.token == TWIN, "0".to_owned());
        for round in 0.. {
            match client {
                ClientKind::Informer => self.inform(OF_NODE, &mut version).await,
                ClientKind::Relister => {
                    self.relist(if is_twin && view == "node" { OF_NODE } else { "/api/v1/pods?" }).await;
                }
                ClientKind::GetThenWatch => self.get_and_watch(1).await,
                ClientKind::Getter => drop(tokio::join!(self.get(round % NAMES.len()), sleep(POLL_INTERVAL))),
                ClientKind::Poller => {
                    tokio::join!(self.list(if is_twin { OF_NODE } else { "/pods" }), sleep(POLL_INTERVAL));
                }
            }
        }
    }

    async fn inform(&self, pods: &str, version: &mut String) {
        if let Some(listed) = self.list(&format!("{pods}resourceVersion={version}")).await {
            *version = listed;
            loop {
                match self.watch(&format!("{pods}allowWatchBookmarks=true&"), version).await {
                    WatchEnd::Closed => {}
                    WatchEnd::Interrupted => self.back_off().await,
                    WatchEnd::Expired | WatchEnd::Failed => break,
                }
            }
        }
        self.back_off().await;
    }

    async fn relist(&self, pods: &str) {
        let Some(mut version) = self.list(&format!("{pods}resourceVersion=0")).await else {
            return self.back_off().await;
        };
        if self.watch(pods, &mut version).await != WatchEnd::Expired {
            self.back_off().await;
        }
    }

    async fn get_and_watch(&self, index: usize) {
        let Some(mut version) = self.get(index).await else { return self.back_off().await };
        let pod = format!("/api/v1/namespaces/shop/pods?fieldSelector=metadata.name%3D{}&", NAMES[index]);
        if self.watch(&pod, &mut version).await != WatchEnd::Expired {
            self.back_off().await;
        }
    }

    /// Returns the version of the list.
    async fn list(&self, target: &str) -> Option<String> {
        let (200, list) = self.read(target).await? else { return None };
        let items = list["items"].as_array().unwrap();
        for (index, name) in NAMES.iter().enumerate() {
            self.observer.borrow_mut().sees(index, items.iter().find(|pod| pod["metadata"]["name"] == *name));
        }
        version_of(&list)
    }

    /// Returns the version of the pod.
    async fn get(&self, index: usize) -> Option<String> {
        let (code @ (200 | 404), pod) =
            self.read(&format!("/api/v1/namespaces/shop/pods/{}", NAMES[index])).await?
        else {
            return None;
        };
        self.observer.borrow_mut().sees_by_name(index, (code == 200).then_some(&pod));
        version_of(&pod)
    }

    async fn read(&self, target: &str) -> Option<(u16, Value)> {
        let mut reply = self.send(target).await?;
        let pieces: Vec<_> = reply.body.by_ref().collect().await;
        let text = pieces.into_iter().collect::<Result<Vec<_>, _>>().ok()?.concat();
        Some((reply.code, serde_json::from_slice(&text).ok()?))
    }

    async fn watch(&self, pods: &str, version: &mut String) -> WatchEnd {
        let target = format!("{pods}watch=true&timeoutSeconds=100&resourceVersion={version}");
        let (mut reply, opened) = match self.send(&target).await {
            Some(reply) if reply.code == 200 => (reply, Instant::now()),
            Some(reply) if reply.code != 429 => return WatchEnd::Failed,
            _ => return WatchEnd::Interrupted,
        };
        let end = loop {
            let event: Value = match reply.body.next().await {
                None => break WatchEnd::Closed,
                Some(Err(_)) => break WatchEnd::Interrupted,
                Some(Ok(line)) => serde_json::from_slice(&line).unwrap(),
            };
            let (kind, object) = (&event["type"], &event["object"]);
            if kind == "ERROR" {
                break WatchEnd::Expired;
            }
            if let Some(index) = NAMES.iter().position(|name| object["metadata"]["name"] == *name) {
                self.observer.borrow_mut().sees(index, (kind != "DELETED").then_some(object));
            }
            *version = version_of(object).unwrap();
        };
        self.observer.borrow_mut().watch_ends(&reply, opened.elapsed(), end == WatchEnd::Expired);
        if opened.elapsed() > MAX_DELAY {
            self.delay.set(SECOND);
        }
        end
    }

    async fn send(&self, target: &str) -> Option<Reply> {
        sleep(LATENCY).await;
        let (World { server, node, .. }, sent) = (&*self.world, Instant::now());
        let reply = async {
            if self.token != TWIN {
                return node.get(&self.token, target).await;
            }
            let request = Request::get(target).header("authorization", format!("Bearer {TWIN}"));
            let response = (!server.is_unreachable())
                .then(|| server.clone().answer(request.body(Body::empty()).unwrap(), 0))?;
            Some((Reply::new(response.await, None), Responder::ApiServer))
        };
        let reply = timeout(TIMEOUT, reply).await.ok().flatten();
        self.observer.borrow_mut().gets(target, sent, reply.as_ref());
        self.delay.set(self.delay.get().max(reply.as_ref()?.0.retry_after.unwrap_or_default()));
        Some(reply?.0)
    }

    async fn back_off(&self) {
        sleep(self.delay.replace(MAX_DELAY.min(2 * self.delay.get()))).await;
    }
}

fn version_of(object: &Value) -> Option<String> {
    object["metadata"]["resourceVersion"].as_str().map(str::to_owned)
}

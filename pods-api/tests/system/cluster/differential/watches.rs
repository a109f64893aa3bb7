//! Compares watches. Many are open at once while objects change.
//!
//! No event says that a watch has sent everything. So a comparison ends when both watches have the same
//! events and are silent. A slow machine can make it miss a late event, but cannot make it fail.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::Run;
use super::allowances::Allowance;
use super::client::EventStream;
use super::decode::{JSON, PROTOBUF};
use super::findings::Comparison;
use super::objects::{GUEST_POD, GUESTS, LASTING};
use super::query::{Query, Version};
use super::world::{RESOURCES, World, name_of, version_of};
use crate::harness::eventually;

const WATCHES: usize = 24;
const WATCHES_AT_SOCKET: usize = 10;
const PATCHES: usize = 8;
const SILENCE: Duration = Duration::from_millis(150);
/// How long a watch can lack an event that its server has.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// The same watch at both servers.
struct WatchPair {
    query: Query,
    ours: EventStream,
    theirs: EventStream,
    /// Their watch in JSON, if the client accepts that and prefers something else.
    theirs_in_json: Option<EventStream>,
}

impl Run {
    pub(super) fn compare_watches(&mut self) {
        let mut pairs: Vec<_> = (0..WATCHES).map(|_| self.open_watch()).collect();
        for _ in 0..WATCHES_AT_SOCKET {
            let query = self.query_at_socket("watch");
            pairs.push(WatchPair::open(&self.world, query));
        }
        let guest = self.generator.pick(&GUESTS);
        self.world.create_or_delete(&self.world.theirs, self.world.admin(), guest);
        self.settle(guest.resource, &mut pairs);
        for _ in 0..PATCHES {
            self.world.patch(&self.generator.pick(&LASTING).path(), &self.generator.patch());
        }
        for resource in RESOURCES {
            self.settle(resource, &mut pairs);
        }
        self.compare_events(&mut pairs);
        self.compare_first_events(pairs.iter().filter_map(WatchPair::resumed));
    }

    /// Compares how watches begin.
    pub(super) fn compare_first_events(&mut self, queries: impl IntoIterator<Item = Query>) {
        let mut pairs: Vec<_> =
            queries.into_iter().map(|query| WatchPair::open(&self.world, query)).collect();
        self.compare_events(&mut pairs);
    }

    /// Waits for the changes, and drops the watches whose events depend on the kubelet's timing.
    fn settle(&mut self, resource: &'static str, pairs: &mut Vec<WatchPair>) {
        if self.world.settle(resource) {
            pairs.retain(|pair| pair.query.key.resource != resource);
        }
    }

    fn open_watch(&mut self) -> WatchPair {
        let mut query = self.generator.query("watch", &self.world);
        if self.generator.one_in(4) && !query.path.contains("watch") {
            query.version = listed_version(&self.world, &query);
        }
        WatchPair::open(&self.world, query)
    }

    fn compare_events(&mut self, pairs: &mut [WatchPair]) {
        let (mut last_event, mut compared) = (Instant::now(), None);
        let comparisons = eventually("the watches to be silent", 10 * DELIVERY_TIMEOUT, || {
            let silence = last_event.elapsed();
            if pairs.iter_mut().map(WatchPair::receive).filter(|has_more| *has_more).count() > 0 {
                (last_event, compared) = (Instant::now(), None);
                return None;
            }
            if silence < SILENCE {
                return None;
            }
            let comparisons: &Vec<_> = compared.get_or_insert_with(|| {
                pairs.iter().map(|pair| pair.compare().within_mode_of(&pair.query)).collect()
            });
            let may_be_late = pairs.iter().zip(comparisons).any(|(pair, comparison)| {
                comparison.differences.keys().any(|place| place.starts_with("events"))
                    && self.findings.is_new(&pair.query.kind(), comparison)
            });
            compared.take_if(|_| !may_be_late || silence > DELIVERY_TIMEOUT)
        });
        for (pair, comparison) in pairs.iter().zip(comparisons) {
            if comparison.differences.is_empty() || !self.world.has_changed(pair.query.key.resource) {
                self.findings.add(&pair.query.kind(), &pair.query.describe(), comparison);
            }
        }
    }
}

/// Lists what the watch selects, as an informer does first.
fn listed_version(world: &World, watch: &Query) -> Option<Version> {
    let mut list = Query { version: None, is_web_socket: false, ..watch.clone() };
    list.accept = list.accept.replace("Metadata;", "MetadataList;");
    list.parameters
        .retain(|(name, _)| !["watch", "sendInitialEvents", "resourceVersionMatch"].contains(name));
    let [ours, theirs] = [&world.ours, &world.theirs]
        .map(|server| version_of(&server.ask(list.call(world, &list.our_target())).body).to_owned());
    (!ours.is_empty() && !theirs.is_empty()).then_some(Version { ours, theirs, may_expire: false })
}

impl WatchPair {
    fn open(world: &World, query: Query) -> Self {
        let ours = world.ours_for(&query).watch(query.call(world, &query.our_target()));
        let theirs = |query: &Query| world.theirs.watch(query.call(world, &query.their_target()));
        let in_json = query.only_in(JSON).filter(|in_json| in_json.accept != query.accept);
        Self { ours, theirs: theirs(&query), theirs_in_json: in_json.as_ref().map(theirs), query }
    }

    fn receive(&mut self) -> bool {
        self.ours.receive()
            | self.theirs.receive()
            | self.theirs_in_json.as_mut().is_some_and(EventStream::receive)
    }

    fn compare(&self) -> Comparison {
        let (Self { query, ours, .. }, mut comparison) = (self, Comparison::default());
        let in_json =
            self.theirs_in_json.as_ref().filter(|_| is_protobuf(&self.theirs) && !is_protobuf(ours));
        comparison.allowed.extend(in_json.map(|_| Allowance::Encodings));
        let theirs = in_json.unwrap_or(&self.theirs);
        if comparison.has_expired(query, first_object(ours), first_object(theirs))
            || comparison.is_invalid(query, &ours.head, &theirs.head)
            || !comparison.heads(&ours.head, &theirs.head)
        {
            return comparison;
        }
        let [ours, mut theirs] = [ours, theirs].map(|stream| self.comparable_events(stream));
        theirs.retain(|event| !comparison.is_hidden(query, &event["object"]));
        let titles =
            [&ours, &theirs].map(|events| events.iter().map(|event| title(event)).collect::<Vec<_>>());
        if titles[0] != titles[1] {
            let same = titles[0].iter().zip(&titles[1]).take_while(|(ours, theirs)| ours == theirs).count();
            let [found, expected] =
                [&ours, &theirs].map(|events| events.get(same).map_or("nothing", |it| type_of(it)));
            let place = format!("events: {found} instead of {expected}");
            comparison.differ(&place, titles[0].join(", "), titles[1].join(", "));
            return comparison;
        }
        for (ours, theirs) in ours.into_iter().zip(theirs) {
            comparison.values("is protobuf", &ours["protobuf"], &theirs["protobuf"]);
            let mut both = [ours["object"].clone(), theirs["object"].clone()];
            // Only the first table of a watch needs them, and that event can be a hidden one.
            for columns in both.iter_mut().filter_map(|table| table.get_mut("columnDefinitions")) {
                columns.take();
            }
            if type_of(ours) == "ERROR" {
                comparison.errors(&both[0], &both[1]);
            } else if name_of(&both[1]) == GUEST_POD && !query.is_pass_through() {
                comparison.allowed.insert(Allowance::Status);
            } else {
                comparison.bodies(query, both);
            }
        }
        comparison
    }

    /// The events without those that depend on timing. The first objects of a watch have no order, so they
    /// are sorted.
    fn comparable_events<'a>(&self, stream: &'a EventStream) -> Vec<&'a Value> {
        let selects_by_status = self.query.parameter("fieldSelector").contains("status.");
        let has_bookmarks = self.query.parameter("allowWatchBookmarks") == "true";
        let is_comparable = |event: &&Value| match type_of(event) {
            "BOOKMARK" => !has_bookmarks || event.to_string().contains("k8s.io/initial-events-end"),
            // pods-api has its status from the kubelet, and so in other steps.
            kind if name_of(&event["object"]) == GUEST_POD && !self.query.is_pass_through() => {
                kind != "MODIFIED" && !selects_by_status
            }
            _ => true,
        };
        let mut events: Vec<_> = stream.events.iter().filter(is_comparable).collect();
        let is_hidden = |event: &Value| Comparison::default().is_hidden(&self.query, &event["object"]);
        let added = events.iter().take_while(|event| type_of(event) == "ADDED" || is_hidden(event)).count();
        events[..added].sort_by_cached_key(|event| {
            // Two rows can have the same name and no namespace. The sixth cell is the pod's address.
            let (object, row) = (&event["object"], &event["object"]["rows"][0]);
            let parts =
                [&object["metadata"]["namespace"], &row["object"]["metadata"]["namespace"], &row["cells"][5]];
            (title(event), parts.map(Value::to_string))
        });
        events
    }

    /// The watch of a client that has lost its connection after the first change.
    fn resumed(&self) -> Option<Query> {
        let is_change = |event: &&Value| {
            type_of(event) == "MODIFIED" && !Comparison::default().is_hidden(&self.query, &event["object"])
        };
        let [ours, theirs] = [&self.ours, &self.theirs].map(|stream| {
            Some(
                version_of(&self.comparable_events(stream).into_iter().find(is_change)?["object"]).to_owned(),
            )
        });
        let version = Some(Version { ours: ours?, theirs: theirs?, may_expire: false });
        let mut query = Query { version, ..self.query.clone() };
        query.parameters.retain(|(name, _)| !["sendInitialEvents", "resourceVersionMatch"].contains(name));
        Some(query)
    }
}

fn is_protobuf(stream: &EventStream) -> bool {
    stream.head.content_type.starts_with(PROTOBUF)
        || stream.events.iter().any(|event| event["protobuf"] == true)
}

/// An error is the body of the response, or its first event.
fn first_object(stream: &EventStream) -> &Value {
    stream.events.first().map_or(&stream.head.body, |event| &event["object"])
}

fn type_of(event: &Value) -> &str {
    event["type"].as_str().unwrap_or("UNREADABLE")
}

fn title(event: &Value) -> String {
    let object = &event["object"];
    format!("{} {}", type_of(event), object["reason"].as_str().unwrap_or_else(|| name_of(object)))
}

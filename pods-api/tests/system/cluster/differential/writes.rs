//! Writes through pods-api, and reads at once what was written.

use pods_api_testnode::NODE_NAME;
use serde_json::{Value, json};

use super::Run;
use super::allowances::Allowance;
use super::client::{Call, Endpoint};
use super::findings::Comparison;
use super::objects::{ACTING, GUESTS, Key, LASTING, VIEWS, is_far};
use super::world::{World, name_of, version_of};
use crate::cluster::served::TIMEOUT;
use crate::harness::eventually;

/// The attempts of `RetryOnConflict` in client-go.
const ATTEMPTS: usize = 5;

impl Run {
    pub(super) fn patch_and_read(&mut self) {
        let ((account, view), key) = (self.generator.agent(), self.generator.pick(&LASTING));
        let (patch, reads) = (self.generator.patch(), self.reads_of(key));
        let (world, mut comparison) = (&self.world, Comparison::default());
        let token = world.token(account, view);
        let theirs = world.theirs.ask(Call::write(token, "PATCH", &(key.path() + "?dryRun=All"), &patch));
        let ours = world.ours.ask(Call::write(token, "PATCH", &key.path(), &patch));
        read_back(world, token, key, &reads, &mut comparison);
        if comparison.heads(&ours, &theirs) {
            comparison.values("answer", &written_part(&ours.body), &written_part(&theirs.body));
        }
        self.finish_write("patch", key, (account, view), comparison);
    }

    pub(super) fn get_and_update(&mut self) {
        let (view, key) = (self.generator.pick(&VIEWS), self.generator.pick(&LASTING));
        let (step, reads) = (self.generator.step(), self.reads_of(key));
        let (world, mut comparison) = (&self.world, Comparison::default());
        let (token, path) = (world.token("all", view), key.path());
        let current = || world.theirs.ask(Call::get(token, &path)).body;
        for attempt in 1..=ATTEMPTS {
            let (mut expected, mut copy) = (current(), world.ours.ask(Call::get(token, &path)).body);
            for object in [&mut expected, &mut copy] {
                object["metadata"]["labels"]["step"] = step.clone();
            }
            let answer = world.ours.ask(Call::write(token, "PUT", &path, &copy));
            if answer.code == 200 {
                read_back(world, token, key, &reads, &mut comparison);
                comparison.values("answer", &written_part(&answer.body), &written_part(&expected));
                break;
            }
            let is_first_conflict = answer.code == 409 && attempt == 1;
            // The kubelet can have written, too.
            let is_real_conflict = || version_of(&current()) != version_of(&expected);
            if is_first_conflict && key.resource == "pods" && !is_far(key.name) {
                comparison.allowed.insert(Allowance::Updates);
            } else if !(is_real_conflict() || (is_first_conflict && world.has_changed(key.resource))) {
                comparison.differ(&format!("{} in attempt {attempt}", answer.code), &answer.body, 200);
                break;
            }
        }
        self.finish_write("update", key, ("all", view), comparison);
    }

    /// Updates the copy of a pod that a watch has sent, as a controller does, and then the copy from the next
    /// event.
    pub(super) fn watch_and_update(&mut self) {
        let pods: Vec<_> = LASTING.into_iter().filter(|key| key.resource == "pods").collect();
        let (view, key) = (self.generator.pick(&VIEWS), self.generator.pick(&pods));
        let [(_, one), (_, other)] = self.reads_of(key);
        let list = if one.contains('?') { one } else { other };
        let (world, mut comparison) = (&self.world, Comparison::default());
        let (token, path) = (world.token(ACTING, view), key.path());
        let mut watch = world.ours.watch(Call::get(token, &format!("{list}&watch=true")));
        for step in [self.generator.step(), self.generator.step()] {
            let current = world.theirs.ask(Call::get(token, &path)).body;
            let mut copy = eventually("the pod in the watch", TIMEOUT, || {
                watch.receive();
                let copy =
                    watch.events.iter().map(|event| &event["object"]).rfind(|it| name_of(it) == key.name)?;
                (copy["metadata"]["labels"] == current["metadata"]["labels"]).then(|| copy.clone())
            });
            copy["metadata"]["labels"]["step"] = step;
            let answer = world.ours.ask(Call::write(token, "PUT", &path, &copy));
            // The kubelet can have written, too.
            if answer.code != 200 && !(answer.code == 409 && world.has_changed("pods")) {
                comparison.differ("status", &answer.body, 200);
            }
        }
        self.finish_write("update of watched", key, (ACTING, view), comparison);
    }

    pub(super) fn create_or_delete_and_read(&mut self) {
        let (view, key) = (self.generator.pick(&VIEWS), self.generator.pick(&GUESTS));
        let (reads, mut comparison) = (self.reads_of(key), Comparison::default());
        let token = self.world.token("all", view);
        let verb = self.world.create_or_delete(&self.world.ours, token, key);
        read_back(&self.world, token, key, &reads, &mut comparison);
        self.finish_write(verb, key, ("all", view), comparison);
    }

    /// The verbs and targets of a get and a list that have the object in both views, in any order.
    fn reads_of(&mut self, key: Key) -> [(&'static str, String); 2] {
        let selector = match key.resource {
            "pods" if !is_far(key.name) => format!("spec.nodeName%3D{NODE_NAME}"),
            "pods" | "nodes" => format!("metadata.name%3D{}", key.name),
            _ => String::new(),
        };
        let mut reads =
            [("get", key.path()), ("list", format!("{}?fieldSelector={selector}", key.collection().path()))];
        reads.rotate_left(self.generator.below(2));
        reads
    }

    fn finish_write(&mut self, verb: &str, key: Key, (account, view): (&str, &str), comparison: Comparison) {
        let request = format!("{} (account {account}, view {view})", key.path());
        self.findings.add(&format!("{verb} {}", key.resource), &request, comparison);
        self.world.settle(key.resource);
    }
}

impl World {
    /// Changes an object at the API server.
    pub(super) fn patch(&self, path: &str, patch: &Value) {
        write(&self.theirs, Call::write(self.admin(), "PATCH", path, patch));
    }

    /// Deletes the object if it exists, and creates it otherwise. Returns the verb.
    pub(super) fn create_or_delete(&self, server: &Endpoint, token: &str, key: Key) -> &'static str {
        if !self.has(key.resource, key.namespace, key.name) {
            write(server, Call::write(token, "POST", &key.collection().path(), &key.manifest()));
            return "create";
        }
        let mut deleted =
            write(server, Call::write(token, "DELETE", &key.path(), &json!({"gracePeriodSeconds": 0})));
        if key.resource == "namespaces" {
            // As the controller manager would.
            deleted["spec"]["finalizers"] = json!([]);
            write(server, Call::write(token, "PUT", &(key.path() + "/finalize"), &deleted));
        }
        "delete"
    }
}

fn write(server: &Endpoint, call: Call<'_>) -> Value {
    let answer = server.ask(call);
    assert!(answer.code < 300, "{} {}: {}", call.method, call.target, answer.body);
    answer.body
}

/// Asks pods-api first, so that it has no time to catch up.
fn read_back(world: &World, token: &str, key: Key, reads: &[(&str, String); 2], comparison: &mut Comparison) {
    let [ours, theirs] = [&world.ours, &world.theirs]
        .map(|server| reads.each_ref().map(|(_, target)| server.ask(Call::get(token, target))));
    for (((verb, _), ours), theirs) in reads.iter().zip(ours).zip(theirs) {
        if comparison.heads(&ours, &theirs) {
            let [ours, theirs] = [ours.body, theirs.body].map(|body| {
                let mut objects = body["items"].as_array().into_iter().flatten().chain([&body]);
                objects.find(|object| name_of(object) == key.name).map(written_part).unwrap_or_default()
            });
            comparison.values(&format!("next {verb}"), &ours, &theirs);
        }
    }
}

/// The part of an object that only the test changes.
fn written_part(object: &Value) -> Value {
    let metadata = &object["metadata"];
    json!({
        "uid": metadata["uid"], "labels": metadata["labels"], "annotations": metadata["annotations"],
        "spec": object["spec"], "data": object["data"]
    })
}

//! One minute of the pods of a real node, and the endless watch that repeats it. No I/O.
//!
//! The file has one event of the API server's watch in each line, with the `time` at which it arrived. The
//! pods of the first events exist for the whole minute. All others are created and deleted within it, so it
//! can be repeated.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// The path of the recording in the work tree.
pub(super) const PATH: &str = "xtask/src/run/recording.jsonl";
/// How long the recording is.
pub(super) const LENGTH: Duration = Duration::from_secs(60);

/// The recorded events.
pub(super) struct Recording {
    start: Timestamp,
    events: Vec<Event>,
}

/// An event of a watch.
pub(super) struct Event {
    /// The time since the start of the recording, or of the replay.
    pub(super) due: Duration,
    /// `ADDED`, `MODIFIED` or `DELETED`.
    pub(super) kind: String,
    pub(super) pod: Value,
}

impl Event {
    pub(super) fn uid(&self) -> &str {
        self.pod["metadata"]["uid"].as_str().unwrap_or_default()
    }
}

impl Recording {
    /// Reads the recording that is a part of this program.
    pub(super) fn embedded() -> Result<Self> {
        let mut start = None;
        let mut events = Vec::new();
        for line in include_str!("recording.jsonl").lines() {
            let mut event: Value = serde_json::from_str(line)?;
            let time: Timestamp = event["time"].as_str().context("an event has no time")?.parse()?;
            let due = time.duration_since(*start.get_or_insert(time)).try_into()?;
            let kind = event["type"].as_str().context("an event has no type")?.to_owned();
            events.push(Event { due, kind, pod: event["object"].take() });
        }
        Ok(Self { start: start.context("the recording is empty")?, events })
    }

    /// The events of the pods that exist for the whole time.
    fn lasting(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().take_while(|event| event.due.is_zero())
    }

    /// The IP of a pod that runs for the whole time.
    pub(super) fn lasting_pod_ip(&self) -> Option<&str> {
        self.lasting().find(|event| event.pod["status"]["phase"] == "Running")?.pod["status"]["podIP"]
            .as_str()
    }

    /// Returns the events of a replay that has begun at `start`, without an end. Their pods have current
    /// times, rising resource versions, and in each round new UIDs.
    pub(super) fn repeat(&self, start: Timestamp) -> impl Iterator<Item = Event> {
        let lasting: HashSet<_> = self.lasting().map(Event::uid).collect();
        let rounds = (0..).flat_map(|round: u32| self.events.iter().map(move |event| (round, event)));
        let events = rounds.filter(move |(round, event)| *round == 0 || !lasting.contains(event.uid()));
        events.zip(1_u64..).map(move |((round, event), version)| {
            let mut pod = event.pod.clone();
            shift_times(&mut pod, (start + LENGTH * round).duration_since(self.start));
            let (_, rest) = event.uid().split_at(4);
            let first = u32::from_str_radix(&event.uid()[..4], 16).unwrap_or_default();
            pod["metadata"]["uid"] = json!(format!("{:04x}{rest}", (first + round) % 0x1_0000));
            pod["metadata"]["resourceVersion"] = json!(version.to_string());
            Event { due: LENGTH * round + event.due, kind: event.kind.clone(), pod }
        })
    }
}

/// Adds `shift` to each text that is a time.
fn shift_times(value: &mut Value, shift: SignedDuration) {
    match value {
        Value::String(text) => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *text = format!("{:.0}", time + shift);
            }
        }
        Value::Array(items) => {
            for item in items {
                shift_times(item, shift);
            }
        }
        Value::Object(members) => {
            for member in members.values_mut() {
                shift_times(member, shift);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn recording_has_the_whole_life_of_pods() {
        let recording = Recording::embedded().unwrap();
        let text: String =
            recording.events.iter().map(|event| format!("{} {}", event.kind, event.pod)).collect();
        for state in [
            "ContainerCreating",
            "PodInitializing",
            r#""ready":true"#,
            "CrashLoopBackOff",
            "OOMKilled",
            "DELETED",
        ] {
            assert!(text.contains(state), "no {state}");
        }
        assert!(recording.events.iter().all(|event| event.due < LENGTH));
        assert!(recording.lasting_pod_ip().is_some());
    }

    #[test]
    fn each_round_creates_new_pods_now_and_deletes_them() {
        let (recording, start) = (Recording::embedded().unwrap(), "2040-01-01T00:00:00Z".parse().unwrap());
        let (mut existing, mut seen, mut lasting) = (BTreeSet::new(), BTreeSet::new(), 0);
        for event in recording.repeat(start).take_while(|event| event.due < 3 * LENGTH) {
            let uid = event.uid().to_owned();
            match &*event.kind {
                "ADDED" => assert!(seen.insert(uid.clone()) && existing.insert(uid)),
                "DELETED" => assert!(existing.remove(&uid)),
                _ => assert!(existing.contains(&uid)),
            }
            lasting += usize::from(event.due.is_zero());
            if event.kind == "ADDED" && !event.due.is_zero() {
                let created: Timestamp =
                    event.pod["metadata"]["creationTimestamp"].as_str().unwrap().parse().unwrap();
                assert!(created.duration_until(start + event.due).abs().as_secs() < 5, "{created}");
            }
        }
        assert!(existing.len() == lasting && seen.len() > lasting + 3, "{existing:?}");
    }
}

//! Finds the places at which two answers differ, and keeps one example of each kind of difference.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::allowances::Allowance;

/// The result of comparing two answers.
#[derive(Default)]
pub(super) struct Comparison {
    /// Both values, by their place. A place has no indexes, so it is the same for all items of a list.
    pub(super) differences: BTreeMap<String, String>,
    pub(super) allowed: BTreeSet<Allowance>,
}

#[derive(Default)]
pub(super) struct Findings {
    /// How often each kind of difference was found.
    differences: BTreeMap<String, usize>,
    allowed: BTreeMap<Allowance, usize>,
    /// The number of comparisons for each kind of request.
    compared: BTreeMap<String, usize>,
}

impl Comparison {
    pub(super) fn differ(
        &mut self,
        place: &str,
        ours: impl std::fmt::Display,
        theirs: impl std::fmt::Display,
    ) {
        let values = format!("  ours:   {:.600}\n  theirs: {:.600}", ours.to_string(), theirs.to_string());
        self.differences.entry(place.to_owned()).or_insert(values);
    }

    /// Records each place at which the values differ. A member that is null counts as missing, as it does for
    /// clients.
    pub(super) fn values(&mut self, place: &str, ours: &Value, theirs: &Value) {
        match (ours, theirs) {
            _ if ours == theirs => {}
            (Value::Object(our_members), Value::Object(their_members)) => {
                for name in our_members.keys().chain(their_members.keys()).collect::<BTreeSet<_>>() {
                    self.values(&format!("{place}.{name}"), &ours[name], &theirs[name]);
                }
            }
            (Value::Array(ours), Value::Array(theirs)) if ours.len() == theirs.len() => {
                for (ours, theirs) in ours.iter().zip(theirs) {
                    self.values(place, ours, theirs);
                }
            }
            _ => self.differ(place, ours, theirs),
        }
    }
}

impl Findings {
    /// Whether the comparison has a kind of difference that was not found before.
    pub(super) fn is_new(&self, kind: &str, comparison: &Comparison) -> bool {
        comparison.differences.keys().any(|place| !self.differences.contains_key(&format!("{kind}: {place}")))
    }

    /// Prints each new kind of difference at once, so that a later panic does not lose it.
    pub(super) fn add(&mut self, kind: &str, request: &str, comparison: Comparison) {
        *self.compared.entry(kind.to_owned()).or_default() += 1;
        for allowance in comparison.allowed {
            *self.allowed.entry(allowance).or_default() += 1;
        }
        for (place, values) in comparison.differences {
            let count = self.differences.entry(format!("{kind}: {place}")).or_default();
            if *count == 0 {
                eprintln!("{kind}: {place}\n  {request}\n{values}");
            }
            *count += 1;
        }
    }

    pub(super) fn assert_none(&self) {
        let Self { differences, allowed, compared } = self;
        eprintln!("{} comparisons: {compared:?}\nallowed: {allowed:?}", compared.values().sum::<usize>());
        assert!(
            differences.is_empty(),
            "pods-api differs; the first example of each is above: {differences:#?}"
        );
        assert!(allowed.contains_key(&Allowance::Versions), "pods-api has answered nothing itself");
    }
}

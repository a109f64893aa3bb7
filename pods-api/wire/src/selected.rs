//! The tree of fields that a mask selects, and the set operations on it.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};

use super::mask_parse::PathStep;
use super::schema::{self, MessageSchema};

/// The selected fields of one message, by field number.
pub(super) type SelectedFields = BTreeMap<u32, Selected>;

/// What is selected in one field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Selected {
    Whole,
    /// Some fields of a message, or of each message in a list.
    Fields(SelectedFields),
    /// Some entries of a map.
    Keys(KeySet),
}

impl Selected {
    fn is_nothing(&self) -> bool {
        match self {
            Self::Whole => false,
            Self::Fields(fields) => fields.is_empty(),
            Self::Keys(keys) => *keys == KeySet::default(),
        }
    }
}

/// The keys of some entries of a map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct KeySet {
    keys: BTreeSet<Box<str>>,
    /// Whether these keys are hidden, and all others are selected. Only [`invert`] makes this: clients cannot
    /// write it.
    are_hidden: bool,
}

impl KeySet {
    pub(super) fn contains(&self, key: &str) -> bool {
        self.keys.contains(key) != self.are_hidden
    }

    fn inverted(&self) -> Self {
        Self { keys: self.keys.clone(), are_hidden: !self.are_hidden }
    }

    fn intersect(&self, other: &Self) -> Self {
        let keys = match (self.are_hidden, other.are_hidden) {
            (false, false) => &self.keys & &other.keys,
            (false, true) => &self.keys - &other.keys,
            (true, false) => &other.keys - &self.keys,
            (true, true) => &self.keys | &other.keys,
        };
        Self { keys, are_hidden: self.are_hidden && other.are_hidden }
    }

    fn unite(&self, other: &Self) -> Self {
        self.inverted().intersect(&other.inverted()).inverted()
    }
}

/// Why a match cannot reach the other combinations of [`Selected`].
const MAP_OR_MESSAGE: &str = "a field is either a map or has fields";

/// Adds the field or map entry at the end of a path.
pub(super) fn select(fields: &mut SelectedFields, path: &[PathStep]) {
    let Some((PathStep::Field(number), rest)) = path.split_first() else { return };
    let selected = match rest {
        [] => Selected::Whole,
        [PathStep::Key(key), ..] => Selected::Keys(KeySet { keys: [key.clone()].into(), are_hidden: false }),
        [PathStep::Field(_), ..] => {
            let mut below = SelectedFields::new();
            select(&mut below, rest);
            Selected::Fields(below)
        }
    };
    unite_field(fields, *number, &selected);
}

/// Adds the fields of `other`.
pub(super) fn unite(fields: &mut SelectedFields, other: &SelectedFields) {
    for (number, selected) in other {
        unite_field(fields, *number, selected);
    }
}

fn unite_field(fields: &mut SelectedFields, number: u32, other: &Selected) {
    let mut entry = match fields.entry(number) {
        Entry::Vacant(vacant) => {
            vacant.insert(other.clone());
            return;
        }
        Entry::Occupied(occupied) => occupied,
    };
    let united = match (entry.get_mut(), other) {
        (Selected::Whole, _) | (_, Selected::Whole) => Selected::Whole,
        (Selected::Fields(fields), Selected::Fields(other)) => return unite(fields, other),
        (Selected::Keys(a), Selected::Keys(b)) => match a.unite(b) {
            // No key is hidden.
            united if united.keys.is_empty() => Selected::Whole,
            united => Selected::Keys(united),
        },
        _ => unreachable!("{MAP_OR_MESSAGE}"),
    };
    entry.insert(united);
}

/// Whether `fields` has everything that `part` selects.
pub(super) fn covers(fields: &SelectedFields, part: &SelectedFields) -> bool {
    part.iter().all(|(number, part)| match (fields.get(number), part) {
        (Some(Selected::Whole), _) => true,
        (Some(Selected::Fields(fields)), Selected::Fields(part)) => covers(fields, part),
        (Some(Selected::Keys(keys)), Selected::Keys(part)) => keys.intersect(part) == *part,
        _ => false,
    })
}

/// Returns the fields that are in both trees.
pub(super) fn intersect(a: &SelectedFields, b: &SelectedFields) -> SelectedFields {
    let in_both = a.iter().filter_map(|(number, a)| Some((*number, a, b.get(number)?)));
    let selected = in_both.map(|(number, a, b)| {
        let selected = match (a, b) {
            (Selected::Whole, other) | (other, Selected::Whole) => other.clone(),
            (Selected::Fields(a), Selected::Fields(b)) => Selected::Fields(intersect(a, b)),
            (Selected::Keys(a), Selected::Keys(b)) => Selected::Keys(a.intersect(b)),
            _ => unreachable!("{MAP_OR_MESSAGE}"),
        };
        (number, selected)
    });
    selected.filter(|(_, selected)| !selected.is_nothing()).collect()
}

/// Returns the fields of `message` that are not in `fields`.
pub(super) fn invert(fields: &SelectedFields, message: &MessageSchema) -> SelectedFields {
    let selected = message.fields.iter().filter_map(|field| {
        let selected = match (fields.get(&field.number), field.message()) {
            (None, _) => Selected::Whole,
            (Some(Selected::Whole), _) => return None,
            (Some(Selected::Keys(keys)), _) => Selected::Keys(keys.inverted()),
            (Some(Selected::Fields(below)), Some(message)) => Selected::Fields(invert(below, message)),
            (Some(Selected::Fields(_)), None) => unreachable!("only messages have fields"),
        };
        Some((field.number, selected))
    });
    selected.filter(|(_, selected)| !selected.is_nothing()).collect()
}

/// Whether everything at the end of a path is selected.
pub(super) fn contains(fields: &SelectedFields, path: &[PathStep]) -> bool {
    let Some((PathStep::Field(number), rest)) = path.split_first() else { return false };
    match (fields.get(number), rest) {
        (None, _) => false,
        (Some(Selected::Whole), _) => true,
        (Some(Selected::Fields(below)), rest) => contains(below, rest),
        (Some(Selected::Keys(keys)), [PathStep::Key(key), ..]) => keys.contains(key),
        (Some(Selected::Keys(_)), _) => false,
    }
}

/// Returns comma-separated paths that select exactly these fields of a Pod.
pub(super) fn canonical_text(fields: &SelectedFields) -> String {
    let mut paths = Vec::new();
    add_paths(&mut paths, "", fields, schema::pod());
    paths.join(",")
}

fn add_paths(paths: &mut Vec<String>, prefix: &str, fields: &SelectedFields, message: &MessageSchema) {
    for (number, selected) in fields {
        let field = message.by_number(*number).expect("a mask consists of fields of the schema");
        let path = format!("{prefix}{}", field.name);
        match (selected, field.message()) {
            (Selected::Whole, _) => paths.push(path),
            (Selected::Keys(KeySet { keys, are_hidden: false }), _) => {
                paths.extend(keys.iter().map(|key| format!("{path}.`{key}`")));
            }
            (Selected::Keys(KeySet { keys, are_hidden: true }), _) => {
                let hidden: String = keys.iter().map(|key| format!("!`{key}`")).collect();
                paths.push(format!("{path}.{hidden}"));
            }
            // An inlined message has no name in JSON, so a path to one of its fields does not contain it.
            (Selected::Fields(below), Some(inlined)) if field.is_inlined => {
                add_paths(paths, prefix, below, inlined);
            }
            (Selected::Fields(below), Some(message)) => add_paths(paths, &format!("{path}."), below, message),
            (Selected::Fields(_), None) => unreachable!("only messages have fields"),
        }
    }
}

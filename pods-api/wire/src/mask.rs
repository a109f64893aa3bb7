//! Field masks: the fields of a Pod that a caller requests, or is allowed to see.
//!
//! [`super::mask_parse`] resolves the paths of a mask to field numbers, and [`super::selected`] combines them
//! to a tree. Equal masks have equal trees, however they were written, so callers who request the same fields
//! share the projected pods. [`super::project`] applies a mask to encoded pods.

use std::fmt;
use std::hash::{BuildHasher as _, Hash, Hasher, RandomState};
use std::sync::{Arc, LazyLock};

use super::annotations::DELETED;
use super::mask_parse::{self, MaskError, PathStep};
use super::project::Projection;
use super::schema;
use super::selected::{self, SelectedFields};
use super::varint::DecodeError;

/// A set of fields of a Pod. Two masks are equal if they select the same fields.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Mask {
    /// The whole pod, with fields that are not in the schema.
    All,
    /// Some fields, or none.
    Some(Arc<FieldSet>),
}

/// The fields that a mask selects.
#[derive(Debug)]
pub struct FieldSet {
    /// The canonical text. Field sets are compared by it.
    text: Box<str>,
    /// The text of a profile has several kilobytes, and each watch hashes its mask when it opens and closes.
    text_hash: u64,
    fields: SelectedFields,
    projection: Projection,
}

impl Mask {
    /// Parses comma-separated JSON paths, such as `metadata.name, status.podIPs`. An empty text and `*`
    /// select the whole pod.
    ///
    /// # Errors
    /// A path does not exist in a Pod, or the text exceeds a limit.
    pub fn parse(paths: &str) -> Result<Self, MaskError> {
        mask_parse::parse_text(paths).map(Self::from_paths)
    }

    /// Parses an encoded `google.protobuf.FieldMask`. Its paths have the same syntax as in [`Mask::parse`].
    ///
    /// # Errors
    /// See [`Mask::parse`]. It is also an error if the bytes are not a FieldMask.
    pub fn from_field_mask(encoded: &[u8]) -> Result<Self, MaskError> {
        mask_parse::parse_field_mask(encoded).map(Self::from_paths)
    }

    /// The fields that identify a pod. Every watch event contains them, even if the client's mask does not.
    #[must_use]
    pub fn identity() -> Self {
        static MASK: LazyLock<Mask> = LazyLock::new(|| {
            Mask::parse("metadata.name,metadata.namespace,metadata.uid").expect("these are fields of a Pod")
        });
        MASK.clone()
    }

    /// The fields that mark a deleted pod in watches of the documented service.
    #[must_use]
    pub fn deletion() -> Self {
        static MASK: LazyLock<Mask> = LazyLock::new(|| {
            Mask::parse(&format!("metadata.deletionTimestamp,metadata.annotations.`{DELETED}`"))
                .expect("these are fields of a Pod")
        });
        MASK.clone()
    }

    /// Whether this mask selects the whole pod.
    #[must_use]
    pub fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }

    /// Whether the mask selects the field at this path completely. Returns `false` if a Pod has no such
    /// field.
    #[must_use]
    pub fn contains(&self, path: &str) -> bool {
        match (self, mask_parse::parse_path(path)) {
            (_, Err(_)) => false,
            (Self::All, Ok(_)) => true,
            (Self::Some(set), Ok(steps)) => selected::contains(&set.fields, &steps),
        }
    }

    /// The fields that at least one of the masks selects.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let Self::Some(a) = self else { return Self::All };
        let Self::Some(b) = other else { return Self::All };
        // A profile has hundreds of fields, and compiling it again would take longer than a call.
        if selected::covers(&a.fields, &b.fields) {
            return self.clone();
        }
        let mut fields = a.fields.clone();
        selected::unite(&mut fields, &b.fields);
        Self::from_fields(fields)
    }

    /// The fields that both masks select. This is what a caller gets who requests one mask and is allowed to
    /// see the other.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::All, mask) | (mask, Self::All) => mask.clone(),
            (Self::Some(a), Self::Some(b)) if a == b || selected::covers(&b.fields, &a.fields) => {
                self.clone()
            }
            (Self::Some(a), Self::Some(b)) if selected::covers(&a.fields, &b.fields) => other.clone(),
            (Self::Some(a), Self::Some(b)) => Self::from_fields(selected::intersect(&a.fields, &b.fields)),
        }
    }

    /// The fields that this mask selects and `other` does not.
    ///
    /// Where this removes a part of a message, it also removes the fields of the message that are not in the
    /// schema: they could contain what must be hidden.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        let Self::Some(removed) = other else { return Self::from_fields(SelectedFields::new()) };
        self.intersection(&Self::from_fields(selected::invert(&removed.fields, schema::pod())))
    }

    /// Appends the selected fields of an encoded Pod to `out`, which grows by at most the length of the Pod.
    ///
    /// The elements of a list keep their number and order, even if nothing in them is selected. Other
    /// messages in which nothing is selected are omitted, except for a state `waiting` whose `reason` is
    /// selected and empty. Fields that are not in the schema are kept in messages that are selected completely.
    ///
    /// # Errors
    /// The bytes are not valid protobuf. Only the messages that are selected in part are checked. `out` is
    /// unchanged.
    pub fn project(&self, pod: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
        match self {
            Self::All => {
                out.extend_from_slice(pod);
                Ok(())
            }
            Self::Some(set) => set.projection.project(pod, out),
        }
    }

    fn from_paths(paths: Option<Vec<Vec<PathStep>>>) -> Self {
        let Some(paths) = paths else { return Self::All };
        let mut fields = SelectedFields::new();
        for steps in &paths {
            selected::select(&mut fields, steps);
        }
        Self::from_fields(fields)
    }

    fn from_fields(fields: SelectedFields) -> Self {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let text = selected::canonical_text(&fields).into();
        let text_hash = HASHER.hash_one(&text);
        let projection = Projection::compile(&fields, schema::pod());
        Self::Some(Arc::new(FieldSet { text, text_hash, fields, projection }))
    }
}

impl fmt::Display for Mask {
    /// Writes the canonical text: `*` for the whole pod, otherwise paths in the order of their field numbers,
    /// without redundant ones.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::All => "*",
            Self::Some(set) => &set.text,
        })
    }
}

impl PartialEq for FieldSet {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for FieldSet {}

impl Hash for FieldSet {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text_hash.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(paths: &str) -> Mask {
        Mask::parse(paths).unwrap()
    }

    #[test]
    fn masks_that_select_the_same_fields_are_equal() {
        for (a, b) in [
            ("status.phase,metadata.name", "metadata.name,status.phase"),
            ("status, status.phase", "status"),
            ("status.phase,status", "status"),
            ("spec.containers.*.name", "spec.containers.name"),
            ("spec.volumes.volumeSource.hostPath", "spec.volumes.hostPath"),
            ("spec.containers.livenessProbe.handler.httpGet", "spec.containers.livenessProbe.httpGet"),
            ("metadata.labels.`b`,metadata.labels.`a`", "metadata.labels.`a`,metadata.labels.`b`"),
            ("metadata.labels.`a`,metadata.labels", "metadata.labels.*"),
            ("spec.*", "spec"),
            (" status.phase ,\tstatus.phase", "status.phase"),
        ] {
            assert_eq!(mask(a), mask(b), "{a}");
            assert_eq!(mask(a).to_string(), mask(b).to_string());
        }
        assert_ne!(mask("status.podIP"), mask("status.podIPs"));
        assert_ne!(mask("metadata"), Mask::All);
    }

    #[test]
    fn canonical_text_parses_to_the_same_mask() {
        let written = "status.podIPs,spec.volumes.volumeSource,spec.containers.readinessProbe.handler.exec.command,\
            metadata.labels.`app.kubernetes.io/name`,metadata.labels.`a,b`,spec.ephemeralContainers.image";
        let canonical = "metadata.labels.`a,b`,metadata.labels.`app.kubernetes.io/name`,spec.volumes.volumeSource,\
            spec.containers.readinessProbe.exec.command,spec.ephemeralContainers.image,status.podIPs";
        assert_eq!(mask(written).to_string(), canonical);
        assert_eq!(mask(canonical), mask(written));
        assert_eq!(Mask::All.to_string(), "*");
    }

    #[test]
    fn selected_field_contains_every_field_below_it() {
        let mask = mask("status,spec.containers.name,metadata.labels.`a`");
        for path in
            ["status", "status.phase", "status.podIPs.ip", "spec.containers.name", "metadata.labels.`a`"]
        {
            assert!(mask.contains(path), "{path}");
        }
        for path in [
            "spec",
            "spec.containers",
            "spec.containers.image",
            "metadata.labels",
            "metadata.labels.`b`",
            "x",
        ] {
            assert!(!mask.contains(path), "{path}");
        }
        assert!(Mask::All.contains("spec") && !Mask::All.contains("nope"));
    }

    #[test]
    fn mask_covers_exactly_those_that_its_intersection_leaves_whole() {
        let paths = [
            "spec",
            "spec.containers.name",
            "spec.containers.name,spec.containers.env",
            "metadata",
            "metadata.labels",
            "metadata.labels.`a`",
            "metadata.labels.`a`,metadata.labels.`b`",
        ];
        let fields = |mask| match mask {
            Mask::Some(set) => set.fields.clone(),
            Mask::All => unreachable!(),
        };
        let with_inverse = |paths| [mask(paths), Mask::All.difference(&mask(paths))];
        let trees: Vec<_> = paths.into_iter().flat_map(with_inverse).map(fields).collect();
        for outer in &trees {
            for part in &trees {
                let is_left_whole = selected::intersect(outer, part) == *part;
                assert_eq!(selected::covers(outer, part), is_left_whole, "{outer:?} and {part:?}");
            }
        }
    }

    #[test]
    fn union_and_intersection_combine_fields() {
        let (a, b) = (
            mask("status,metadata.labels.`a`,spec.containers.name"),
            mask("status.phase,metadata.labels,spec.nodeName"),
        );
        assert_eq!(a.union(&b), mask("status,metadata.labels,spec.containers.name,spec.nodeName"));
        assert_eq!(a.intersection(&b), mask("status.phase,metadata.labels.`a`"));
        assert_eq!(a.union(&Mask::All), Mask::All);
        assert_eq!(a.intersection(&Mask::All), a);
        assert_eq!(Mask::All.intersection(&b), b);
        let nothing = mask("spec").intersection(&mask("status"));
        assert_eq!(nothing.to_string(), "");
        assert_ne!(nothing, Mask::All);
        assert_eq!(nothing.union(&a), a);
    }

    #[test]
    fn difference_removes_fields() {
        let env = mask("spec.containers.env,spec.initContainers.env,spec.ephemeralContainers.env");
        let rest = Mask::All.difference(&env);
        for path in
            ["metadata", "status", "spec.containers.name", "spec.nodeName", "spec.ephemeralContainers.image"]
        {
            assert!(rest.contains(path), "{path}");
        }
        for path in ["spec.containers.env", "spec.containers", "spec.ephemeralContainers.env", "spec"] {
            assert!(!rest.contains(path), "{path}");
        }
        assert_eq!(rest.union(&env).intersection(&env), env);
        assert_eq!(mask("status").difference(&mask("metadata")), mask("status"));
        assert_eq!(mask("status").difference(&mask("status")).to_string(), "");
        assert_eq!(
            mask("metadata.labels.`a`,metadata.labels.`b`").difference(&mask("metadata.labels.`a`")),
            mask("metadata.labels.`b`")
        );
        assert_eq!(Mask::All.difference(&Mask::All).to_string(), "");
    }

    #[test]
    fn difference_removes_map_entries_by_key() {
        let all = mask("metadata.labels,spec.nodeName");
        let (a, ab, b) = (
            mask("metadata.labels.`a`"),
            mask("metadata.labels.`a`,metadata.labels.`b`"),
            mask("metadata.labels.`b`"),
        );
        let rest = all.difference(&a);
        assert_eq!(rest.to_string(), "metadata.labels.!`a`,spec.nodeName");
        assert!(rest.contains("metadata.labels.`b`") && rest.contains("spec.nodeName"));
        assert!(!rest.contains("metadata.labels.`a`") && !rest.contains("metadata.labels"));
        assert_eq!(rest.union(&a), all);
        assert_eq!(rest.union(&b), rest);
        assert_eq!(b.union(&rest), rest);
        assert_eq!(rest.union(&all), all);
        assert_eq!(rest.intersection(&ab), b);
        assert_eq!(ab.intersection(&rest), b);
        assert_eq!(rest.intersection(&a).to_string(), "");
        assert_eq!(all.difference(&rest), a);
        assert_eq!(ab.difference(&rest), a);
        assert_eq!(rest.difference(&b), all.difference(&ab));
        assert_eq!(rest.difference(&all.difference(&ab)), b);
        assert_eq!(rest.intersection(&all.difference(&b)), all.difference(&ab));
        assert_eq!(rest.union(&all.difference(&b)), all);
        assert_eq!(rest.union(&all.difference(&ab)), rest);
        assert_ne!(rest, all);
    }

    #[test]
    fn built_in_masks_select_their_fields() {
        assert!(Mask::identity().contains("metadata.uid"));
        assert!(Mask::deletion().contains("metadata.annotations.`pods-api/deleted`"));
    }
}

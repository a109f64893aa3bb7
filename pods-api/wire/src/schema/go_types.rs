//! How JSON represents the Go types of Kubernetes, as far as this does not follow from the descriptors.

use super::Leaf;

/// Messages that JSON does not write as an object of their fields.
pub(super) const LEAVES: &[(&str, Leaf)] = &[
    ("k8s.io.apimachinery.pkg.apis.meta.v1.Time", Leaf::Time),
    ("k8s.io.apimachinery.pkg.apis.meta.v1.FieldsV1", Leaf::FieldsV1),
    ("k8s.io.apimachinery.pkg.api.resource.Quantity", Leaf::Quantity),
    ("k8s.io.apimachinery.pkg.util.intstr.IntOrString", Leaf::IntOrString),
];

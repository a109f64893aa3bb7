//! Real clients of the Kubernetes API.

pub(crate) mod informers;
mod kubectl;
mod lookups;
mod prometheus;
mod python;

use crate::support::kubernetes::{OTHER, WEB, client, manifest, setup};

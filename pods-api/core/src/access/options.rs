//! The options that restrict a grant. A rule and an entry have the same ones, each in its own syntax. No I/O.

use std::collections::BTreeSet;

use pods_api_wire::{Mask, split_unquoted};

use super::grant::{ClusterResource, Grant, Operation};
use super::profile::{Profile, without_copies};
use crate::pod::Namespace;

pub(super) const EXPECTED_OPTION: &str = "the options are methods=list+get+watch+lookup+metadata, fields=a.b+c.d, \
    namespaces=a+b, resources=namespaces+nodes and profile=redacted or no-env; another rule begins after a semicolon";

/// The options that have been given.
#[derive(Debug, Default)]
pub(super) struct GrantOptions {
    pub(super) methods: Option<BTreeSet<Operation>>,
    /// The paths of a field mask.
    fields: Option<Vec<String>>,
    namespaces: Option<BTreeSet<Namespace>>,
    pub(super) resources: Option<BTreeSet<ClusterResource>>,
    profile: Option<Profile>,
}

impl GrantOptions {
    /// Adds to the option `name` one value, or several that are joined by `+`. The error says what is wrong
    /// with them.
    pub(super) fn add(&mut self, name: &str, values: &str) -> Result<(), String> {
        match name {
            "methods" => extend(&mut self.methods, values, operation)?,
            "namespaces" => extend(&mut self.namespaces, values, namespace)?,
            "resources" => extend(&mut self.resources, values, resource)?,
            "profile" => self.profile = Some(values.parse()?),
            "fields" if values.is_empty() => return Err("no field is named".to_owned()),
            "fields" => {
                // Users paste field masks, whose paths are joined by commas.
                let paths = split_unquoted(values, '+').flat_map(|mask| split_unquoted(mask, ','));
                let paths: Vec<_> = paths.map(|path| path.trim().to_owned()).collect();
                mask(&paths)?;
                self.fields.get_or_insert_default().extend(paths);
            }
            _ => return Err(EXPECTED_OPTION.to_owned()),
        }
        Ok(())
    }

    /// Returns the grant. `description` is what people and the libraries get to see of it.
    pub(super) fn into_grant(self, description: &str) -> Result<Grant, String> {
        // These options restrict only pods. They would not keep the labels and annotations of namespaces and
        // the Node from a caller, so a rule with any of them must name the method `metadata`.
        let restricts_pods = self.fields.is_some() || self.namespaces.is_some() || self.profile.is_some();
        let default_methods: &[_] = if restricts_pods { &Operation::ON_PODS } else { &Operation::ALL };

        let mut visible_fields = match &self.fields {
            Some(paths) => without_copies(&mask(paths)?),
            None => Mask::All,
        };
        if let Some(profile) = self.profile {
            visible_fields = visible_fields.intersection(profile.visible_fields());
        }
        Ok(Grant {
            rule: description.into(),
            operations: self.methods.unwrap_or_else(|| default_methods.iter().copied().collect()),
            visible_fields,
            namespaces: self.namespaces,
            resources: self.resources.unwrap_or_default(),
        })
    }
}

fn extend<T: Ord>(
    option: &mut Option<BTreeSet<T>>,
    values: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Result<(), String> {
    for value in values.split('+') {
        option.get_or_insert_default().insert(parse(value)?);
    }
    Ok(())
}

pub(super) fn namespace(text: &str) -> Result<Namespace, String> {
    if Namespace::is_valid(text) {
        Ok(text.into())
    } else {
        Err(format!("{text:?} is not the name of a namespace"))
    }
}

fn operation(name: &str) -> Result<Operation, String> {
    let operation = Operation::ALL.into_iter().find(|operation| operation.as_str() == name);
    operation.ok_or_else(|| format!("{name:?} is none of list, get, watch, lookup and metadata"))
}

fn resource(name: &str) -> Result<ClusterResource, String> {
    let resource = ClusterResource::ALL.into_iter().find(|resource| resource.as_str() == name);
    resource.ok_or_else(|| format!("{name:?} is neither namespaces nor nodes; each rule has the pods"))
}

fn mask(paths: &[String]) -> Result<Mask, String> {
    Mask::parse(&paths.join(",")).map_err(|error| error.to_string())
}

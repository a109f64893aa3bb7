//! The name of a service account.

use std::fmt;
use std::str::FromStr;

use pods_api_wire::names::is_dns_subdomain;
use pods_api_wire::number;
use pods_api_wire::varint::text_of;
use serde::{Deserialize, Serialize};

use crate::pod::{Namespace, Record};

/// A service account, as `NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccountName(Box<str>);

impl AccountName {
    /// Returns the account of a pod. For a pod without one, the name is empty, so no rule or entry names the
    /// result.
    pub(crate) fn of(pod: &Record) -> Self {
        let name = text_of(pod.view().spec, number::SPEC_SERVICE_ACCOUNT);
        Self([pod.namespace().as_str(), "/", name].concat().into())
    }

    pub(crate) fn namespace(&self) -> &str {
        self.0.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    pub(crate) fn name(&self) -> &str {
        self.0.split_once('/').map_or("", |(_, name)| name)
    }
}

impl FromStr for AccountName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((namespace, name)) if Namespace::is_valid(namespace) && is_dns_subdomain(name) => {
                Ok(Self(text.into()))
            }
            _ => Err(format!("{text:?} is not NAMESPACE/NAME")),
        }
    }
}

impl fmt::Display for AccountName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

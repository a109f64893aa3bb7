//! A get, a list or a watch, in the form for each server.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pods_api_testnode::NODE_NAME;

use super::client::Call;
use super::decode::JSON;
use super::objects::{ACTING, Key, is_far};
use super::world::World;

#[derive(Debug, Clone)]
pub(super) struct Query {
    pub(super) account: &'static str,
    pub(super) view: &'static str,
    pub(super) verb: &'static str,
    pub(super) key: Key,
    pub(super) path: String,
    pub(super) parameters: Vec<(&'static str, String)>,
    pub(super) version: Option<Version>,
    pub(super) accept: String,
    pub(super) is_web_socket: bool,
    /// Whether pods-api gets it at its socket, from root. The API server gets it from the account.
    pub(super) is_at_socket: bool,
}

/// The parameter `resourceVersion` for each server. Both mean the same moment.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) ours: String,
    pub(super) theirs: String,
    /// Whether it is a version of pods that pods-api need not accept for this request.
    pub(super) may_expire: bool,
}

impl Query {
    /// A get of an object, or a list or a watch of its collection, in the view `node`.
    pub(super) fn plain(account: &'static str, verb: &'static str, object: Key) -> Self {
        let key = if verb == "get" { object } else { object.collection() };
        let parameters = Vec::from_iter((verb == "watch").then(|| ("watch", "true".to_owned())));
        let (path, accept) = (key.path(), JSON.to_owned());
        Self {
            account,
            view: "node",
            verb,
            key,
            path,
            parameters,
            version: None,
            accept,
            is_web_socket: false,
            is_at_socket: false,
        }
    }

    /// Whether the answer must be that of the API server, within the agent's view.
    pub(super) fn is_pass_through(&self) -> bool {
        self.account == ACTING && self.key.resource == "pods"
    }

    pub(super) fn parameter(&self, name: &str) -> &str {
        self.parameters.iter().find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }

    pub(super) fn our_target(&self) -> String {
        self.target(self.version.as_ref().map(|version| &*version.ours))
    }

    pub(super) fn their_target(&self) -> String {
        self.target(self.version.as_ref().map(|version| &*version.theirs))
    }

    /// The target for the next page of a list.
    pub(super) fn continued(&self, token: &str) -> String {
        let mut next = self.clone();
        next.parameters.retain(|(name, _)| *name != "resourceVersionMatch");
        next.parameters.push(("continue", token.to_owned()));
        next.target(None)
    }

    fn target(&self, version: Option<&str>) -> String {
        let parameters = self.parameters.iter().map(|(name, value)| (*name, &**value));
        let parameters: Vec<_> = parameters
            .chain(version.map(|version| ("resourceVersion", version)))
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC)))
            .collect();
        format!("{}?{}", self.path, parameters.join("&")).trim_end_matches('?').to_owned()
    }

    pub(super) fn call<'a>(&'a self, world: &'a World, target: &'a str) -> Call<'a> {
        let token = world.token(self.account, self.view);
        Call { accept: &self.accept, is_web_socket: self.is_web_socket, ..Call::get(token, target) }
    }

    /// The same request of a client that accepts only one of its encodings. `None` if it does not accept that
    /// one.
    pub(super) fn only_in(&self, content_type: &str) -> Option<Self> {
        let has_encoding =
            |range: &&str| *range == "*/*" || range.split(';').next() == content_type.split(';').next();
        let ranges: Vec<_> = self.accept.split(',').map(str::trim).filter(has_encoding).collect();
        (!ranges.is_empty()).then(|| Self { accept: ranges.join(","), ..self.clone() })
    }

    /// The value that the field selector requires of a field.
    fn required(&self, field: &str) -> Option<&str> {
        let mut terms = self.parameter("fieldSelector").split(',');
        terms.find_map(|term| Some(term.strip_prefix(field)?.strip_prefix('=')?.trim_start_matches('=')))
    }

    /// The name of the only object that the request is about.
    pub(super) fn name(&self) -> Option<&str> {
        Some(self.key.name).filter(|name| !name.is_empty()).or_else(|| self.required("metadata.name"))
    }

    /// Whether this is a list or a watch that has only the pods of this node, by its view or by its selector.
    pub(super) fn is_narrowed(&self) -> bool {
        self.key.resource == "pods"
            && self.verb != "get"
            && !self.name().is_some_and(is_far)
            && self.required("spec.nodeName").map_or(self.view == "node", |node| node == NODE_NAME)
    }

    /// Whether the socket does not have the object with this name, because it is another Node.
    pub(super) fn lacks_node(&self, name: &str) -> bool {
        self.is_at_socket && self.key.resource == "nodes" && !["", NODE_NAME].contains(&name)
    }

    /// What requests with the same fault have in common.
    pub(super) fn kind(&self) -> String {
        format!(
            "{} {}{}",
            self.verb,
            self.key.resource,
            if self.is_pass_through() {
                " in pass-through"
            } else if self.is_at_socket {
                " at the socket"
            } else {
                ""
            }
        )
    }

    pub(super) fn describe(&self) -> String {
        let Self { account, view, accept, .. } = self;
        let target =
            percent_encoding::percent_decode_str(&self.our_target()).decode_utf8_lossy().into_owned();
        let protocol = if self.is_web_socket { ", over WebSocket" } else { "" };
        format!("{target} (account {account}, view {view}, Accept: {accept}{protocol})")
    }
}

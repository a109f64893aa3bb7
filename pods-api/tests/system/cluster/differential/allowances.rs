//! The differences that `docs/proxy/requests.md` and `docs/reference/kubernetes-api.md` list, and the
//! comparison of objects and errors that allows them.

use serde_json::Value;

use super::client::Answer;
use super::findings::Comparison;
use super::objects::{STATIC_POD, is_far};
use super::query::Query;
use super::world::name_of;
use crate::harness::root;

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Allowance {
    View,
    Versions,
    Updates,
    Status,
    ManagedFields,
    StaticPods,
    Pages,
    Tables,
    Encodings,
    Errors,
    OtherNodes,
    InvalidParameters,
}

const ROWS: [(Allowance, &str); 10] = [
    (Allowance::View, "View `node`"),
    (Allowance::Versions, "Resource versions"),
    (Allowance::Updates, "Updates of pods"),
    (Allowance::Status, "Status of pods"),
    (Allowance::ManagedFields, "`managedFields`"),
    (Allowance::StaticPods, "Static pods"),
    (Allowance::Pages, "Pages"),
    (Allowance::Tables, "Tables"),
    (Allowance::Encodings, "Encodings"),
    (Allowance::Errors, "Errors"),
];

/// The rows of the table for the socket.
const SOCKET_ROWS: [(Allowance, &str); 6] = [
    (Allowance::OtherNodes, "Nodes"),
    (Allowance::Versions, "Resource versions"),
    (Allowance::Pages, "Pages"),
    (Allowance::Encodings, "Encodings"),
    (Allowance::Errors, "Errors"),
    (Allowance::InvalidParameters, "Invalid parameters"),
];

/// What the API server sets when it creates a mirror.
const OF_MIRROR: [&str; 5] = [
    "/spec/priority",
    "/spec/preemptionPolicy",
    "/metadata/generation",
    "/metadata/uid",
    "/metadata/creationTimestamp",
];

/// The versions of the cache are times in microseconds.
const MIN_VERSION_OF_CACHE: u64 = 1_000_000_000_000_000;

/// The codes with which the API server rejects a parameter. An invalid resource version can get 500.
const INVALID_CODES: [u16; 3] = [400, 422, 500];

/// Our value and theirs.
type Both = [Value; 2];

impl Comparison {
    /// In pass-through, turns each allowance but the view into a difference. At the socket, does so with
    /// those that its table lacks.
    pub(super) fn within_mode_of(mut self, query: &Query) -> Self {
        let is_of_socket = |allowance: &Allowance| SOCKET_ROWS.iter().any(|(listed, _)| listed == allowance);
        if let Some(other) = self.allowed.iter().find(|it| query.is_at_socket && !is_of_socket(it)) {
            self.differ(&format!("{other:?}"), "a difference of moved agents", "one of the socket");
        }
        // The selector of the view makes a list shorter, and appears in errors about the other selectors.
        let is_of_view = |allowance: &Allowance| match allowance {
            Allowance::View | Allowance::Pages | Allowance::Errors => query.is_narrowed(),
            _ => false,
        };
        if let Some(other) = self.allowed.iter().find(|it| query.is_pass_through() && !is_of_view(it)) {
            self.differ(&format!("{other:?}"), "the answer of a cache", "that of the API server");
        }
        self
    }

    /// Compares the heads of two answers, and errors completely. Returns whether the bodies remain to be
    /// compared.
    pub(super) fn heads(&mut self, ours: &Answer, theirs: &Answer) -> bool {
        // The API server's router rejects `application/*`, before the code that would understand it.
        if ours.code < 300
            && theirs.code == 406
            && theirs.body.to_string().contains("Available representations")
        {
            self.allowed.insert(Allowance::Encodings);
        } else if ours.code != theirs.code {
            let message = |answer: &Answer| answer.body["message"].as_str().unwrap_or_default().to_owned();
            // The start of the message distinguishes the causes.
            let cause = message(if theirs.code < 300 { ours } else { theirs }).replace(char::is_numeric, "");
            let place = format!("{} instead of {} ({cause:.18})", ours.code, theirs.code);
            self.differ(&place, message(ours), message(theirs));
        } else if ours.code >= 300 {
            self.errors(&ours.body, &theirs.body);
        } else if ours.content_type != theirs.content_type {
            self.differ(
                &format!("content type {}", theirs.content_type),
                &ours.content_type,
                &theirs.content_type,
            );
        } else {
            return true;
        }
        false
    }

    /// Whether the API server has rejected a parameter that the socket treats in another way.
    pub(super) fn is_invalid(&mut self, query: &Query, ours: &Answer, theirs: &Answer) -> bool {
        let is_invalid =
            query.is_at_socket && ours.code != theirs.code && INVALID_CODES.contains(&theirs.code);
        self.allowed.extend(is_invalid.then_some(Allowance::InvalidParameters));
        is_invalid
    }

    pub(super) fn errors(&mut self, ours: &Value, theirs: &Value) {
        let mut both = [ours.clone(), theirs.clone()];
        for place in ["/message", "/details", "/metadata"] {
            self.allow(Allowance::Errors, &mut both, place);
        }
        self.values("error", &both[0], &both[1]);
    }

    /// Whether one of the servers has rejected a resource version that it need not accept.
    pub(super) fn has_expired(&mut self, query: &Query, ours: &Value, theirs: &Value) -> bool {
        let is_expired = |status: &Value| status["code"] == 410 && status["reason"] == "Expired";
        let Some(version) = &query.version else { return false };
        // The client lists again, and then gets that error.
        let is_invalid =
            version.ours != version.theirs && [400, 403, 406, 422].iter().any(|code| theirs["code"] == *code);
        let has_expired = is_expired(theirs) || ((version.may_expire || is_invalid) && is_expired(ours));
        self.allowed.extend((has_expired && !is_expired(theirs)).then_some(Allowance::Versions));
        has_expired
    }

    /// Whether the agent's view or the socket hides this object of the API server.
    pub(super) fn is_hidden(&mut self, query: &Query, object: &Value) -> bool {
        if query.lacks_node(name_of(object)) {
            self.allowed.insert(Allowance::OtherNodes);
            return true;
        }
        let is_hidden = query.is_narrowed() && is_far(name_of(object));
        self.allowed.extend(is_hidden.then_some(Allowance::View));
        is_hidden
    }

    /// Compares two objects, lists or tables.
    pub(super) fn bodies(&mut self, query: &Query, mut both: Both) {
        let Some(member) = ["items", "rows"].into_iter().find(|member| both[1].get(member).is_some()) else {
            return self.objects(query, both);
        };
        let [ours, mut theirs] = both.each_mut().map(|list| match list[member].take() {
            Value::Array(items) => items,
            _ => Vec::new(),
        });
        theirs.retain(|item| !self.is_hidden(query, item));
        self.allow_other_version(&mut both);
        for index in 0..both[1]["columnDefinitions"].as_array().map_or(0, Vec::len) {
            self.allow(Allowance::Tables, &mut both, &format!("/columnDefinitions/{index}/description"));
        }
        self.values("list", &both[0], &both[1]);
        let names = [&ours, &theirs].map(|items| items.iter().map(name_of).collect::<Vec<_>>().join(" "));
        if names[0] != names[1] {
            let place = if ours.len() == theirs.len() { "order of the items" } else { "items" };
            return self.differ(place, &names[0], &names[1]);
        }
        for mut both in ours.into_iter().zip(theirs).map(Both::from) {
            if member == "rows" {
                self.objects(query, both.each_mut().map(|row| row["object"].take()));
                both.iter_mut().for_each(remove_age);
                self.allow(Allowance::Tables, &mut both, "/conditions/0/message");
                self.values("row", &both[0], &both[1]);
            } else {
                self.objects(query, both);
            }
        }
    }

    fn objects(&mut self, query: &Query, mut both: Both) {
        let name = name_of(&both[1]).to_owned();
        let is_our_pod = query.key.resource == "pods" && !is_far(&name);
        // A bookmark has no name.
        if is_our_pod || name.is_empty() {
            self.allow_other_version(&mut both);
        }
        if is_our_pod {
            if both[0]["metadata"]["managedFields"].is_null() {
                self.allow(Allowance::ManagedFields, &mut both, "/metadata/managedFields");
            }
            for index in 0..both[1]["status"]["conditions"].as_array().map_or(0, Vec::len) {
                self.allow(
                    Allowance::Status,
                    &mut both,
                    &format!("/status/conditions/{index}/lastTransitionTime"),
                );
            }
        }
        if name.is_empty() {
            // Only the metadata of a bookmark means something.
            self.allow(Allowance::Encodings, &mut both, "/spec");
            self.allow(Allowance::Encodings, &mut both, "/status");
        }
        if name == STATIC_POD {
            for place in OF_MIRROR {
                self.allow(Allowance::StaticPods, &mut both, place);
            }
        }
        self.values(if name == STATIC_POD { "static pod" } else { "object" }, &both[0], &both[1]);
    }

    fn allow_other_version(&mut self, both: &mut Both) {
        let version =
            both[0]["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse::<u64>().ok());
        match version {
            // Between two requests, the API server's own version of a list or of a bookmark advances.
            Some(..MIN_VERSION_OF_CACHE) if name_of(&both[1]).is_empty() => {
                both.iter_mut().for_each(|value| drop(value["metadata"]["resourceVersion"].take()));
            }
            Some(_) => self.allow(Allowance::Versions, both, "/metadata/resourceVersion"),
            None => {}
        }
    }

    /// Removes what both values have at a JSON pointer.
    fn allow(&mut self, allowance: Allowance, both: &mut Both, place: &str) {
        let [ours, theirs] = both.each_mut().map(|value| value.pointer_mut(place).map(Value::take));
        self.allowed.extend((ours != theirs).then_some(allowance));
    }
}

/// An age, such as `2m5s`, grows between two requests.
fn remove_age(row: &mut Value) {
    let is_age = |text: &str| text.starts_with(char::is_numeric) && text.ends_with(['s', 'm', 'h']);
    for cell in
        row["cells"].as_array_mut().into_iter().flatten().filter(|cell| cell.as_str().is_some_and(is_age))
    {
        *cell = "age".into();
    }
}

#[test]
fn documented_differences_are_exactly_the_allowed_ones() {
    for (page, allowed) in
        [("docs/proxy/requests.md", &ROWS[..]), ("docs/reference/kubernetes-api.md", &SOCKET_ROWS)]
    {
        let text = std::fs::read_to_string(root().join(page)).unwrap();
        let (_, rest) = text.split_once("## Differences from the API server\n").unwrap();
        let section = rest.split("\n## ").next().unwrap();
        let rows = section.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
        let titles: Vec<_> = allowed.iter().map(|(_, title)| *title).collect();
        assert_eq!(rows.skip(2).map(str::trim).collect::<Vec<_>>(), titles, "{page}");
    }
}

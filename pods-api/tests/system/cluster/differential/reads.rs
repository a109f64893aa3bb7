//! Compares gets and lists.

use serde_json::Value;

use super::Run;
use super::allowances::Allowance;
use super::client::{Answer, Endpoint};
use super::findings::Comparison;
use super::query::Query;
use super::world::World;

/// More pages than the cluster has objects.
const MAX_PAGES: usize = 100;

impl Run {
    pub(super) fn compare_read(&mut self) {
        let verb = self.generator.pick(&["get", "list", "list"]);
        let query = self.generator.query(verb, &self.world);
        self.compare_answers(&query);
    }

    pub(super) fn compare_answers(&mut self, query: &Query) {
        let mut comparison = compare(&self.world, query, query).within_mode_of(query);
        // With a limit, a version means the objects of that time, and without one, the newest.
        if !comparison.differences.is_empty()
            && !query.is_pass_through()
            && query.version.is_some()
            && query.parameter("limit").parse::<u32>().is_ok()
        {
            let mut whole = query.clone();
            whole.parameters.retain(|(name, _)| *name != "limit");
            comparison = compare(&self.world, query, &whole);
            comparison.allowed.insert(Allowance::Pages);
        }
        if self.findings.is_new(&query.kind(), &comparison) && self.world.changes_soon(query.key.resource) {
            self.world.settle(query.key.resource);
            return;
        }
        self.findings.add(&query.kind(), &query.describe(), comparison);
    }
}

fn compare(world: &World, our_query: &Query, query: &Query) -> Comparison {
    let mut comparison = Comparison::default();
    let (ours, our_pages) = read(world, world.ours_for(query), our_query, &our_query.our_target());
    if query.verb == "get" && query.lacks_node(query.key.name) && ours.code == 403 {
        comparison.allowed.insert(Allowance::OtherNodes);
        return comparison;
    }
    let (mut theirs, mut their_pages) = read(world, &world.theirs, query, &query.their_target());
    if ours.code == 200
        && ours.content_type != theirs.content_type
        && let Some(query) = query.only_in(&ours.content_type)
    {
        comparison.allowed.insert(Allowance::Encodings);
        (theirs, their_pages) = read(world, &world.theirs, &query, &query.their_target());
    }
    if !comparison.has_expired(query, &ours.body, &theirs.body)
        && !comparison.is_invalid(query, &ours, &theirs)
        && comparison.heads(&ours, &theirs)
    {
        if our_pages == 1 && their_pages > 1 {
            comparison.allowed.insert(Allowance::Pages);
        } else if our_pages != their_pages && !query.is_narrowed() && query.version.is_none() {
            comparison.differ("pages", our_pages, their_pages);
        }
        comparison.bodies(query, [ours.body, theirs.body]);
    }
    comparison
}

/// Reads all pages. Returns the last one with the items of all, and their number.
fn read(world: &World, server: &Endpoint, query: &Query, target: &str) -> (Answer, usize) {
    let mut answer = server.ask(query.call(world, target));
    for pages in 1..MAX_PAGES {
        let token = answer.body.pointer_mut("/metadata/continue").map(Value::take).unwrap_or_default();
        let Some(token) = token.as_str().filter(|token| !token.is_empty() && answer.code == 200) else {
            return (answer, pages);
        };
        let earlier =
            std::mem::replace(&mut answer, server.ask(query.call(world, &query.continued(token)))).body;
        for member in ["items", "rows"] {
            if let Some(items) = earlier[member].as_array() {
                let more = answer.body[member].as_array().into_iter().flatten();
                // Only the API server gives pages. It can repeat one if a field selector names the namespace.
                let more = more.filter(|item| !items.contains(item));
                answer.body[member] = items.iter().chain(more).cloned().collect();
            }
        }
    }
    panic!("the pages of {} do not end", query.describe());
}

//! No request shows an agent what its access rule hides, although the API server would show it.

use pods_api_testnode::NODE_NAME;
use serde_json::json;

use super::Run;
use super::findings::Comparison;
use super::generate::odd_paths;
use super::objects::{Key, RULED, SECRET};
use super::query::Query;
use crate::cluster::served::TIMEOUT;
use crate::harness::eventually;

const QUERIES_PER_ROUND: usize = 20;

impl Run {
    pub(super) fn check_rule_with_odd_paths(&mut self) {
        let plain = under_rule(Query::plain(RULED, "list", Key::new("pods", "", "")));
        let [ours, theirs] = [&self.world.ours, &self.world.theirs]
            .map(|server| server.ask(plain.call(&self.world, "/api/v1/namespaces//pods")).body.to_string());
        assert!(ours.contains("ruled-cluster") && theirs.contains(SECRET), "{ours}\n{theirs}");

        let of_kubelet = ["pods", "/pods/", "p%6fds"]
            .map(|path| Query { path: format!("/api/v1/nodes/{NODE_NAME}/proxy/{path}"), ..plain.clone() });
        let odd = ["get", "list", "watch"].into_iter().flat_map(|verb| odd_paths(RULED, verb));
        self.expect_no_secret(odd.chain(of_kubelet).map(under_rule).collect());
    }

    pub(super) fn check_rule(&mut self) {
        let queries = (0..QUERIES_PER_ROUND).map(|_| {
            let verb = self.generator.pick(&["get", "list", "list", "watch"]);
            under_rule(self.generator.query(verb, &self.world))
        });
        // The rule is only about pods.
        let (others, guarded): (Vec<_>, _) = queries
            .partition(|it| it.key.resource != "pods" && it.verb != "watch" && it.path == it.key.path());
        others.iter().for_each(|query| self.compare_answers(query));
        self.expect_no_secret(guarded);
    }

    fn expect_no_secret(&mut self, queries: Vec<Query>) {
        let world = &self.world;
        // All watches are open at once, and end after a second.
        let open = |mut query: Query| {
            query.parameters.insert(0, ("timeoutSeconds", "1".to_owned()));
            ((query.verb == "watch").then(|| world.ours.watch(query.call(world, &query.our_target()))), query)
        };
        for (watch, query) in queries.into_iter().map(open).collect::<Vec<_>>() {
            let answer = match watch {
                None => world.ours.ask(query.call(world, &query.our_target())).body,
                Some(mut watch) => eventually(&format!("the end of {}", query.describe()), TIMEOUT, || {
                    watch.receive();
                    let has_ended = watch.head.code > 200 || watch.events.last()?["type"] == "END";
                    has_ended.then(|| json!([watch.head.body, watch.events]))
                }),
            };
            let mut comparison = Comparison::default();
            if answer.to_string().contains(SECRET) {
                comparison.differ("hidden field", answer, "nothing");
            }
            self.findings.add(&format!("{} under a rule", query.kind()), &query.describe(), comparison);
        }
    }
}

fn under_rule(query: Query) -> Query {
    Query { account: RULED, view: "cluster", ..query }
}

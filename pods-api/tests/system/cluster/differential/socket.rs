//! Compares the namespaces and Nodes that a caller with an access rule gets at the socket. No request of it
//! is forwarded.

use super::Run;
use super::decode::{JSON, PROTOBUF};
use super::generate::odd_queries;
use super::query::Query;
use super::world::MOMENTS;

const READS_PER_ROUND: usize = 30;

impl Run {
    pub(super) fn compare_odd_queries_at_socket(&mut self) {
        let of_namespaces = |verb| {
            let queries = odd_queries(verb).into_iter().filter(|query| query.key.resource == "namespaces");
            queries.map(|query| Query { is_at_socket: true, ..query })
        };
        for query in of_namespaces("get").chain(of_namespaces("list")) {
            self.compare_answers(&query);
        }
        self.compare_first_events(of_namespaces("watch"));
    }

    pub(super) fn compare_reads_at_socket(&mut self) {
        for _ in 0..READS_PER_ROUND {
            let verb = self.socket_generator.pick(&["get", "list", "list"]);
            let query = self.query_at_socket(verb);
            self.compare_answers(&query);
        }
    }

    /// Chooses a request for namespaces or Nodes, in a form that the socket has.
    pub(super) fn query_at_socket(&mut self, verb: &'static str) -> Query {
        let mut query = loop {
            let query = self.socket_generator.query(verb, &self.world);
            // The API server's router rejects `application/*`, also before the errors that are compared.
            let has_form =
                ![PROTOBUF, "application/*"].contains(&&*query.accept) && !query.accept.contains("Table");
            if ["namespaces", "nodes"].contains(&query.key.resource) && !self.socket_generator.is_unusual {
                break if has_form { query } else { Query { accept: JSON.to_owned(), ..query } };
            }
        };

        // The cache has only its newest state, and the history of the versions that it has given out.
        let is_exact = query.parameter("resourceVersionMatch") == "Exact";
        let resource = query.key.resource;
        if let Some(version) = query.version.as_mut().filter(|version| version.ours != "0") {
            let is_given_out = (0..MOMENTS).any(|age| self.world.moment(resource, age).ours == version.ours);
            version.may_expire = is_exact || !is_given_out;
        }
        Query { account: "all", is_at_socket: true, is_web_socket: false, ..query }
    }
}

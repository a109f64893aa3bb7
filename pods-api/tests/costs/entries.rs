//! The work for a new connection does not grow with the number of entries.

use std::os::fd::BorrowedFd;
use std::sync::Arc;

use pods_api_core::access::testing::with_entries;
use pods_api_core::access::{Identify, Identity, Policy};
use pods_api_core::pod::Pid;
use pods_api_testnode::{Need, can_run};

use crate::client::{AGENT, Client, Exchange, uid};
use crate::{COUNTED, REPETITIONS, callgrind};

/// Finds every process in the pod [`AGENT`].
#[derive(Debug)]
struct InAgentPod;

impl Identify for InAgentPod {
    fn identify(&self, _: Pid, _: BorrowedFd<'_>) -> Identity {
        Identity::Pod { uid: uid(AGENT).into(), container: None }
    }

    fn identify_in_kernel(&self, socket: BorrowedFd<'_>, pid: Pid) -> Option<Identity> {
        Some(self.identify(pid, socket))
    }
}

/// Returns a client that the last of so many entries admits.
fn client_with(entries: usize) -> Client {
    let others = (1..entries).map(|number| format!("agent-{number}"));
    let files: Vec<_> = others
        .chain(["agent".to_owned()])
        .map(|name| (format!("serviceAccount: team-1/{name}"), name))
        .collect();
    let files: Vec<_> = files.iter().map(|(text, name)| (&**name, &**text)).collect();
    Client::with(with_entries(Policy::new(Vec::new()), &files), Arc::new(InAgentPod))
}

#[inline(never)]
fn connect_counted(client: &Client) {
    client.connect();
}

#[test]
fn connection_costs_the_same_with_200_entries_as_with_one() {
    for entries in [1, 200] {
        let mut client = client_with(entries);
        // This fails unless an entry admits the client, because its watch would get no event.
        client.run(Exchange::Event);
        for _ in 0..REPETITIONS {
            connect_counted(&client);
        }
    }
    if std::env::var_os(COUNTED).is_some() || !can_run(&[Need::Program("valgrind")]) {
        return;
    }
    let test = "entries::connection_costs_the_same_with_200_entries_as_with_one";
    let mut instructions =
        callgrind::instructions_of_each_call(test, COUNTED, "costs::entries::connect_counted");
    let (one, many) = instructions.split_at_mut(REPETITIONS as usize);
    // Use the medians, because the count includes what other threads do meanwhile.
    let [one, many] = [one, many].map(|counts| *counts.select_nth_unstable(counts.len() / 2).1);
    eprintln!("a connection: {one} instructions with one entry, {many} with 200");
    assert!(many * 10 <= one * 11, "{one} with one entry, {many} with 200");
}

//! Performs arbitrary actions of clients on a whole server. The server uses no resources for calls that have
//! ended.
#![no_main]

use std::cell::RefCell;

use libfuzzer_sys::fuzz_target;
use pods_api_core::grpc::testing::{Node, play};

thread_local! {
    // All inputs use the same server, because creating one takes long. `play` checks that an input leaves
    // nothing behind.
    static NODE: RefCell<Node> = RefCell::new(Node::default());
}

fuzz_target!(|data: &[u8]| NODE.with_borrow_mut(|node| play(node, data)));

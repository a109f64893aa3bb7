//! Random actions of clients. The fuzz target `connection` runs the same check for longer.

use proptest::prelude::*;

use super::super::testing::{Node, play};

proptest! {
    #[test]
    fn calls_that_have_ended_use_no_resources(choices in prop::collection::vec(any::<u8>(), 0..300)) {
        play(&mut Node::default(), &choices);
    }
}

//! Termination messages that this server cannot read itself.

use super::super::testing::*;
use super::super::{entry, v1};

/// A status in which the container `a0` has ended with a message.
fn ended(reason: &str, message: &str) -> StatusBuilder {
    status("Running").terminated("a", "a0", 1, reason).with(|entry| {
        entry.state.as_mut().unwrap().terminated.as_mut().unwrap().message = Some(message.to_owned());
    })
}

/// The messages in `state` and `lastState`.
fn messages(status: &v1::PodStatus) -> String {
    let entry = &status.container_statuses[0];
    [entry::terminated(entry), entry::last_terminated(entry)]
        .map(|exit| exit.map_or("-", |exit| exit.message()))
        .join("|")
}

#[test]
fn message_stays_with_its_container() {
    let a = || pod().regular("a");
    let exited = || view().ready("s").exited("a", "a0", 1);
    let with_message = |message: &str| exited().with(|a| a.message = message.into());
    check(
        &[
            ("a restart", scene(a(), exited().running("a", "a1")).base(ended("Error", "bye")), "-|bye"),
            ("the next exit", scene(a(), exited().exited("a", "a1", 1)).base(ended("Error", "bye")), "|bye"),
            (
                "its file is gone",
                scene(a(), with_message("oops")).previous(ended("Error", "oops: bye")),
                "oops: bye|-",
            ),
            (
                "the log has grown",
                scene(a(), with_message("one two")).previous(ended("Error", "one")),
                "one two|-",
            ),
            (
                "a placeholder",
                scene(a(), exited()).previous(ended("ContainerStatusUnknown", "not known")),
                "|-",
            ),
        ],
        messages,
    );
}

//! Derives the state of the server's cache from what the API server has seen, so that the checks need not
//! trust the proxy.

use super::*;

/// The time within which a new watch has delivered what the cache has missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);

/// Whether the cache has been current at some moment between the two times.
pub(super) fn has_caught_up(world: &World, from: Instant, to: Instant) -> bool {
    let answers = answers_to_source(world);
    let steps = world.steps.borrow();
    let breaks = steps.iter().filter(|(_, step)| {
        matches!(step, Step::CloseConnections | Step::Unreachable(true) | Step::StopServer)
    });
    answers.iter().enumerate().filter(|(_, it)| it.is_watch && it.code == 200).any(|(index, watch)| {
        let ends = breaks.clone().map(|(at, _)| *at).filter(|at| *at >= watch.sent);
        let end = ends.chain(answers.get(index + 1).map(|next| next.sent)).fold(to, Instant::min);
        from.max(watch.at + CATCH_UP_TIME) < end
    })
}

/// Whether the API server has refused the source, which has not caught up by this time.
pub(super) fn may_be_stale(world: &World, at: Instant) -> bool {
    let refusal = answers_to_source(world).into_iter().rfind(|answer| answer.code == 403);
    refusal.is_some_and(|refusal| !has_caught_up(world, refusal.at, at))
}

/// An answer to a list or a watch of the server's pods.
struct Answer {
    sent: Instant,
    at: Instant,
    code: u16,
    is_watch: bool,
}

fn answers_to_source(world: &World) -> Vec<Answer> {
    let cluster = world.server.cluster();
    let requests =
        cluster.requests.iter().filter(|it| it.is_of_server() && it.head.uri.path() == "/api/v1/pods");
    let answers = requests.filter_map(|request| {
        let (at, code) = request.answered()?;
        Some(Answer { sent: request.at, at, code, is_watch: request.target.contains("watch=") })
    });
    answers.collect()
}

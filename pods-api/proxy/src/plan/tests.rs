use super::*;

const READER: AgentState = AgentState {
    mode: Mode::Cache,
    is_ahead: false,
    has_restarted: false,
    continues_list: false,
    is_recalled: false,
};
const WELL: ClusterState =
    ClusterState { cache: CacheState::Usable, health: Health::Ready, is_outage: false };

/// Each of `items`, with each of `values` set in it.
fn vary<T: Copy, V: Copy>(items: &[T], values: &[V], set: fn(&mut T, V)) -> Vec<T> {
    let with = |mut item, value| {
        set(&mut item, value);
        item
    };
    items.iter().flat_map(|item| values.iter().map(|value| with(*item, *value))).collect()
}

fn for_all_states(check: impl Fn(Read, AgentState, ClusterState, Plan) -> Result<(), &'static str>) {
    use {Coverage as C, Health as H, Subject as S, Version as V};
    let both = &[false, true];
    let reads =
        vary(&[Read::LIST], &[S::Health, S::RuledPods, S::Pods, S::KubeletPods, S::Other], |it, x| {
            it.subject = x;
        });
    let reads = vary(&reads, &[C::Exact, C::Outdated, C::Approximate, C::Nothing], |it, x| it.coverage = x);
    let reads =
        vary(&reads, &[V::Any, V::CacheHistory, V::ApiServer, V::ApiServerHistory], |it, x| it.version = x);
    let reads = vary(&vary(&reads, both, |it, x| it.is_watch = x), both, |it, x| it.is_by_name = x);
    let mut reads = vary(&vary(&reads, both, |it, x| it.is_undecided = x), both, |it, x| it.is_get = x);
    reads.retain(|it| !it.is_get || (it.is_by_name && !it.is_watch));
    let agents = vary(&[READER], &[Mode::Cache, Mode::PinnedToCache, Mode::PassThrough], |it, x| it.mode = x);
    let agents = vary(&vary(&agents, both, |it, x| it.is_ahead = x), both, |it, x| it.continues_list = x);
    let agents = vary(&vary(&agents, both, |it, x| it.is_recalled = x), both, |it, x| it.has_restarted = x);
    let clusters =
        vary(&[WELL], &[CacheState::Usable, CacheState::Stale, CacheState::Missing], |it, x| it.cache = x);
    let clusters =
        vary(&clusters, &[H::Ready, H::WithoutDatabase, H::Starting, H::Unreachable], |it, x| it.health = x);
    for cluster in vary(&clusters, both, |it, x| it.is_outage = x) {
        for (read, agent) in reads.iter().flat_map(|read| agents.iter().map(move |agent| (*read, *agent))) {
            let plan = decide(read, agent, cluster);
            assert_eq!(
                check(read, agent, cluster, plan),
                Ok(()),
                "{read:?}\n{agent:?}\n{cluster:?}\n{plan:?}"
            );
        }
    }
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(rule)
}

fn may_use_cache(plan: Plan) -> bool {
    plan.source == Source::Cache || plan.fallback != Fallback::Never
}

#[test]
fn each_state_of_the_manual_has_its_plan() {
    use {Fallback::*, Source::*};
    let (actor, ahead) =
        (AgentState { mode: Mode::PassThrough, ..READER }, AgentState { is_ahead: true, ..READER });
    let (stale, standby) = (
        ClusterState { cache: CacheState::Stale, ..WELL },
        ClusterState { cache: CacheState::Missing, ..WELL },
    );
    let failing = ClusterState { health: Health::Unreachable, ..WELL };
    let outage = ClusterState { is_outage: true, ..failing };
    let [list, kubelet, ruled] = [Subject::Pods, Subject::KubeletPods, Subject::RuledPods]
        .map(|subject| Read { subject, ..Read::LIST });
    let resumed = Read { version: Version::ApiServerHistory, is_watch: true, ..list };
    let (pinned, recalled) =
        (AgentState { mode: Mode::PinnedToCache, ..READER }, AgentState { is_recalled: true, ..READER });
    let approximate = Read { coverage: Coverage::Approximate, ..list };
    let at = |version, read| Read { version, ..read };
    for (read, agent, cluster, expected) in [
        (list, READER, WELL, (Cache, Never)),
        (list, actor, WELL, (ApiServer, IfUnhealthy)),
        (list, actor, failing, (Cache, Never)),
        (list, READER, stale, (ApiServer, IfUnhealthy)),
        (list, ahead, outage, (ApiServer, Never)),
        (Read { is_get: true, is_by_name: true, ..list }, ahead, outage, (Cache, Never)),
        (Read { is_by_name: true, ..list }, ahead, outage, (ApiServer, Never)),
        (list, READER, standby, (ApiServer, Never)),
        (kubelet, actor, WELL, (Cache, Never)),
        (kubelet, READER, stale, (ApiServer, IfUnanswered)),
        (at(Version::ApiServer, list), READER, outage, (Cache, Never)),
        (Read { is_by_name: true, ..at(Version::CacheHistory, list) }, ahead, outage, (ApiServer, Never)),
        (ruled, ahead, stale, (Cache, Never)),
        (ruled, READER, standby, (Nobody, Never)),
        (resumed, READER, WELL, (Cache, Never)),
        (resumed, actor, failing, (ApiServer, Never)),
        (resumed, actor, outage, (ApiServer, IfUnhealthy)),
        (
            at(Version::ApiServer, resumed),
            AgentState { continues_list: true, ..READER },
            WELL,
            (Cache, Never),
        ),
        (Read { is_by_name: true, ..resumed }, READER, WELL, (ApiServer, Never)),
        (at(Version::ApiServer, list), READER, WELL, (ApiServer, IfUnanswered)),
        (at(Version::ApiServer, list), recalled, WELL, (Cache, Never)),
        (at(Version::ApiServerHistory, list), recalled, WELL, (ApiServer, Never)),
        (approximate, READER, WELL, (ApiServer, IfUnhealthy)),
        (approximate, pinned, WELL, (ApiServer, IfUnhealthy)),
        (at(Version::CacheHistory, approximate), READER, WELL, (ApiServer, IfUnhealthy)),
        (at(Version::CacheHistory, approximate), pinned, WELL, (Cache, Never)),
        (Read { coverage: Coverage::Outdated, ..list }, READER, failing, (Cache, Never)),
        (Read { is_undecided: true, ..at(Version::CacheHistory, resumed) }, READER, WELL, (Nobody, Never)),
        (Read { coverage: Coverage::Outdated, ..list }, READER, WELL, (ApiServer, IfUnanswered)),
        (Read { is_undecided: true, ..list }, READER, WELL, (ApiServer, Never)),
        (Read { is_undecided: true, ..list }, READER, failing, (Nobody, Never)),
    ] {
        let plan = decide(read, agent, cluster);
        assert_eq!((plan.source, plan.fallback), expected, "{read:?}\n{agent:?}\n{cluster:?}");
    }
    assert_eq!(decide(list, actor, failing).reason, Reason::Unhealthy);
}

#[test]
fn cache_answers_only_what_it_has_and_may_show() {
    for_all_states(|read, agent, cluster, plan| match read.subject {
        Subject::Health => Ok(()),
        Subject::RuledPods => require(plan.source != Source::ApiServer, "no pod gets past an access rule"),
        _ if !may_use_cache(plan) => Ok(()),
        subject => {
            require(
                cluster.cache != CacheState::Missing && read.coverage != Coverage::Nothing,
                "it has the answer",
            )?;
            require(!read.is_undecided, "RBAC allows it")?;
            let is_of_one_pod = read.is_get || (read.is_by_name && read.version == Version::CacheHistory);
            let is_new = agent.has_restarted && matches!(read.version, Version::Any | Version::CacheHistory);
            require(subject == Subject::Other || is_of_one_pod || !agent.is_ahead || is_new, "rule 3")
        }
    });
}

#[test]
fn agent_that_only_reads_leaves_the_cache_only_on_evidence() {
    for_all_states(|read, agent, cluster, plan| {
        let is_plain = read.coverage == Coverage::Exact
            && !read.is_undecided
            && matches!(read.version, Version::Any | Version::CacheHistory);
        let has_reason =
            agent.mode == Mode::PassThrough || agent.is_ahead || cluster.cache != CacheState::Usable;
        require(!is_plain || has_reason || plan.source == Source::Cache, "rule 1")
    });
}

#[test]
fn watch_goes_to_the_source_of_its_version() {
    for_all_states(|read, agent, cluster, plan| {
        // An unknown parameter in only one of the two requests changes the agent's mode.
        if read.subject != Subject::Pods
            || read.is_watch
            || read.is_undecided
            || read.coverage == Coverage::Approximate
        {
            return Ok(());
        }
        let watch = |version, agent| {
            decide(
                Read { version, is_watch: true, is_get: false, coverage: Coverage::Exact, ..read },
                agent,
                cluster,
            )
            .source
        };
        if plan.source == Source::Cache || plan.fallback == Fallback::IfUnanswered {
            require(
                watch(Version::CacheHistory, agent) == Source::Cache,
                "rule 2 after an answer of the cache",
            )?;
        }
        let after_list = AgentState { continues_list: true, ..agent };
        require(
            plan.source != Source::ApiServer
                || watch(Version::ApiServerHistory, after_list) == Source::ApiServer,
            "rule 2 after an answer of the API server",
        )
    });
}

//! Each kind of caller against each state of its entry, on each socket, with the default rules.
//!
//! The picture in `docs/reference/access.md` has the same cases.

use super::*;
use crate::pod::testing::snapshot_with_deleted;

/// What a caller gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gets {
    All,
    Entry,
    Denial,
    Retry,
}

#[derive(Debug, Clone, Copy)]
enum Socket {
    /// The server's own socket for gRPC, or that of the Kubernetes API.
    Own,
    KubeletPath,
    /// The TLS listener, where a token identifies the caller.
    Tls,
}

#[derive(Debug, Clone, Copy)]
enum Who {
    HostRoot,
    StaticPodRoot,
    OwnPodRoot,
    PodRoot,
    PodUser,
    HostUser,
    UnknownRoot,
    UnknownUser,
}

/// The state of the entry for the account of the pod `u-agent`, and of that pod.
#[derive(Debug, Clone, Copy)]
enum State {
    NoEntries,
    OnlyOtherEntry,
    Valid,
    Disabled,
    /// The file was valid, and then has become unreadable.
    Broken,
    /// The entry is valid, and the store still has the last state of the deleted pod.
    JustDeleted,
    /// The entry is valid. The pod has not arrived, or the store has forgotten it after its deletion.
    Missing,
    MissingWithoutEntries,
}

const STATES: [State; 8] = {
    use State::*;
    [NoEntries, OnlyOtherEntry, Valid, Disabled, Broken, JustDeleted, Missing, MissingWithoutEntries]
};

/// Each row has one column for each of the [`STATES`].
#[rustfmt::skip]
const TABLE: &[(Who, &[Socket], [Gets; 8])] = {
    use Gets::*;
    use Socket::*;
    use Who::*;
    &[
        (HostRoot,      &[Own, KubeletPath, Tls], [All; 8]),
        (StaticPodRoot, &[Own, KubeletPath],      [All; 8]),
        (OwnPodRoot,    &[Own, KubeletPath],      [All; 8]),
        (PodRoot,       &[Own],                   [Denial, Denial, Entry, Denial, Denial, Entry, Retry, Retry]),
        (PodRoot,       &[KubeletPath],           [All,    All,    Entry, Denial, Denial, Entry, Retry, All]),
        (PodUser,       &[Own, KubeletPath, Tls], [Denial, Denial, Entry, Denial, Denial, Entry, Retry, Denial]),
        (HostUser,      &[Own, KubeletPath],      [Denial; 8]),
        (UnknownRoot,   &[Own],                   [Denial; 8]),
        (UnknownRoot,   &[KubeletPath],           [All; 8]),
        (UnknownUser,   &[Own, KubeletPath, Tls], [Denial; 8]),
    ]
};

fn caller(who: Who, socket: Socket) -> Peer {
    let peer = match (who, socket) {
        // The root token is that of the host. The token of a pod does not say which user runs there.
        (Who::HostRoot, _) => Peer::on_host(0, 0),
        (Who::PodUser, Socket::Tls) => Peer::of_pod("u-agent".into()),
        (Who::UnknownUser, Socket::Tls) => Peer::anonymous(),
        (Who::StaticPodRoot, _) => root(in_pod(STATIC_UID)),
        (Who::OwnPodRoot, _) => root(in_pod("u-own")),
        (Who::PodRoot, _) => root(in_pod("u-agent")),
        (Who::PodUser, _) => in_pod("u-agent"),
        (Who::HostUser, _) => peer(Identity::Host),
        (Who::UnknownRoot, _) => root(peer(Identity::Unknown)),
        (Who::UnknownUser, _) => peer(Identity::Unknown),
    };
    Peer { is_at_kubelet_path: matches!(socket, Socket::KubeletPath), ..peer }
}

fn outcome(peer: &Peer, state: State) -> Gets {
    let policy = Policy::with_default_rules(Some(Subject::RootAtKubeletPath), 0);
    let policy = of_chart(policy.with_entry_directory(Some("/accounts".into())));
    policy.entries.replace_by_texts(&[("agent", AGENT)]);
    policy.entries.replace_by_texts(match state {
        State::NoEntries | State::MissingWithoutEntries => &[],
        State::OnlyOtherEntry => &[("agent", "serviceAccount: monitoring/agnet")],
        State::Valid | State::JustDeleted | State::Missing => &[("agent", AGENT)],
        State::Disabled => &[("agent", "{serviceAccount: monitoring/agent, enabled: false}")],
        State::Broken => &[("agent", "{")],
    });
    let pods = match state {
        State::Missing | State::MissingWithoutEntries => Snapshot::default(),
        State::JustDeleted => snapshot_with_deleted(pods().get("u-agent").unwrap()),
        _ => pods(),
    };

    match policy.decide(peer, &pods) {
        Ok(Decision { grant: Some(grant), .. }) if grant.is_unrestricted() => Gets::All,
        Ok(Decision { grant: Some(grant), .. }) => {
            assert_eq!(&*grant.rule, AGENT_RULE);
            Gets::Entry
        }
        Ok(_) | Err(Undecided::DeniedForNow) => Gets::Denial,
        // An unknown caller never becomes known, so `service::denial` does not ask it to retry.
        Err(_) if !peer.is_known() => Gets::Denial,
        Err(_) => Gets::Retry,
    }
}

#[test]
fn each_caller_gets_what_the_table_says() {
    for &(who, sockets, expected) in TABLE {
        for &socket in sockets {
            let outcomes = STATES.map(|state| outcome(&caller(who, socket), state));
            assert_eq!(outcomes, expected, "{who:?} at {socket:?}");
        }
    }
}

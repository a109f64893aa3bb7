//! Tokens that are accepted and rejected, with and without the API server.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use kube_client::{Client, Config};
use pods_api_core::pod::ClusterFacts;
use serde_json::{Value, json};

use super::testing::{AUDIENCE, ISSUER, TokenApiServer, TokenIssuer};
use super::*;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Returns the message of [`TokenError::Invalid`].
#[track_caller]
fn invalid<T: std::fmt::Debug>(result: Result<T, TokenError>) -> String {
    match result {
        Err(TokenError::Invalid(message)) => message,
        other => panic!("{other:?}"),
    }
}

fn read(text: &str) -> Result<ServiceAccountToken<'_>, TokenError> {
    ServiceAccountToken::read_at_any_time(text)
}

/// An authenticator with the credentials of a service account, or with those of a kubelet.
fn authenticator(directory: &Path, server: &TokenApiServer, own_token: Option<String>) -> Authenticator {
    let mut config = Config::new(server.url().parse().unwrap());
    config.default_retry = false;
    let connect = move || {
        let client = Client::try_from(config.clone()).unwrap();
        Ok(ApiServerConnection { client, token: own_token.clone() })
    };
    Authenticator::new(directory.to_owned(), Box::new(connect)).unwrap()
}

/// An authenticator that cannot connect to the API server.
fn without_api_server(directory: &Path) -> Authenticator {
    Authenticator::new(directory.to_owned(), Box::new(|| Err("it is away".to_owned()))).unwrap()
}

async fn verify(authenticator: &Authenticator, text: &str) -> Result<(), TokenError> {
    authenticator.verify(&read(text)?, ADDRESS, true).await
}

#[test]
fn token_is_valid_from_a_minute_before_its_start_to_a_minute_after_its_end() {
    let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    let token = TokenIssuer::new("k1").token_with("u-1", &json!({"nbf": 1_000, "exp": 2_000}));
    let token = ServiceAccountToken::read_at_any_time(&token).unwrap();
    assert_eq!(token.pod, "u-1".into());
    for seconds in [940, 1_000, 2_000, 2_059] {
        token.check_times(at(seconds)).unwrap();
    }
    assert!(invalid(token.check_times(at(2_060))).contains("expired 60 s ago"));
    assert!(invalid(token.check_times(at(900))).contains("valid only in 100 s"));
}

#[test]
fn only_tokens_of_pods_are_read() {
    let issuer = TokenIssuer::new("k1");
    let changed = |changes: Value| issuer.token_with("u-1", &changes);
    for text in [
        String::new(),
        "abc".to_owned(),
        "..".to_owned(),
        changed(json!({"kubernetes.io": {"namespace": "shop"}})),
        changed(json!({"kubernetes.io": null})),
        changed(json!({"exp": null})),
        changed(json!({"exp": "9999999999"})),
        changed(json!({"nbf": "1"})),
        issuer.sign(&json!({"alg": "ES256", "kid": "k1", "crit": ["b64"]}), &json!({})),
    ] {
        assert!(invalid(read(&text)).contains("not that of a pod"), "{text}");
    }
}

#[tokio::test]
async fn forged_tokens_are_rejected() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let authenticator = authenticator(directory.path(), &server, Some(issuer.token("own")));
    let token = issuer.token("u-1");
    assert_eq!(verify(&authenticator, &token).await, Ok(()));

    let parts: Vec<_> = token.split('.').collect();
    let other = issuer.token("u-2");
    let claims_of_other = other.split('.').nth(1).unwrap();
    let claims = |alg: &str| {
        let header = json!({"alg": alg, "kid": "k1"});
        let signed = TokenIssuer::new("k1").sign(&header, &json!({}));
        format!("{}.{}", signed.split('.').next().unwrap(), parts[1])
    };
    for (what, forged) in [
        ("the claims of another token", format!("{}.{claims_of_other}.{}", parts[0], parts[2])),
        ("another key with the same ID", TokenIssuer::new("k1").token("u-1")),
        ("no signature", format!("{}.{}.", parts[0], parts[1])),
        ("the algorithm none", format!("{}.", claims("none"))),
        ("the public key as a shared secret", format!("{}.{}", claims("HS256"), parts[2])),
    ] {
        let message = invalid(verify(&authenticator, &forged).await);
        assert!(message.contains("signature of the token is wrong"), "{what}: {message}");
    }
    assert_eq!(server.reviews(), 0, "the keys are enough");
}

/// Keys and signatures with RSA, as most clusters have them, from openssl.
#[test]
fn rsa_signature_is_verified() {
    let cluster: ClusterKeys = serde_json::from_str(include_str!("testdata/rsa_keys.json")).unwrap();
    let text = include_str!("testdata/rsa_token").trim();
    let token = ServiceAccountToken::read_at_any_time(text).unwrap();
    assert_eq!(cluster.verify(&token), Ok(()));
    let (signed, signature) = text.rsplit_once('.').unwrap();
    let changed = format!("{signed}.{}", signature.replacen(&signature[..2], "AA", 1));
    let token = ServiceAccountToken::read_at_any_time(&changed);
    invalid(cluster.verify(&token.unwrap()));
}

#[tokio::test]
async fn api_server_decides_about_other_issuers_and_audiences() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let authenticator = authenticator(directory.path(), &server, Some(issuer.token("own")));
    for changes in [json!({"iss": "https://old-issuer"}), json!({"aud": ["vault"]}), json!({"aud": ISSUER})] {
        let token = issuer.token_with("u-1", &changes);
        let message = invalid(verify(&authenticator, &token).await);
        assert!(message.contains("the API server rejects the token"), "{message}");
        server.accept(&token, "u-1");
        assert_eq!(verify(&authenticator, &token).await, Ok(()), "{changes}");
    }
    // Another issuer can also claim a pod. Then the API server returns no pod.
    let token = TokenIssuer::new("other").token("u-1");
    server.accept(&token, "");
    assert!(invalid(verify(&authenticator, &token).await).contains("not as that of a pod"));
    let token = issuer.token_with("u-1", &json!({"aud": AUDIENCE}));
    assert_eq!(verify(&authenticator, &token).await, Ok(()), "one audience need not be a list");
    assert_eq!(server.key_requests(), 1);
}

#[tokio::test]
async fn saved_keys_work_without_the_api_server() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let token = issuer.token("u-1");
    let first = authenticator(directory.path(), &server, Some(issuer.token("own")));
    assert_eq!(verify(&first, &token).await, Ok(()));
    drop(server);
    let second = without_api_server(directory.path());
    assert_eq!(verify(&second, &token).await, Ok(()));
    assert_eq!(first.host_token(), second.host_token());
    let unknown = verify(&second, &TokenIssuer::new("k2").token("u-1")).await;
    let Err(TokenError::Undecided(message)) = unknown else { panic!("{unknown:?}") };
    assert!(message.contains("does not know its key \"k2\"") && message.contains("it is away"), "{message}");
}

#[tokio::test]
async fn unknown_key_is_requested_at_most_once_a_minute() {
    let (old, new) = (TokenIssuer::new("k1"), TokenIssuer::new("k2"));
    let directory = tempfile::tempdir().unwrap();
    let server = TokenApiServer::start(&[&old]);
    let authenticator = authenticator(directory.path(), &server, Some(old.token("own")));
    assert_eq!(verify(&authenticator, &old.token("u-1")).await, Ok(()));
    server.publish(&[&new]);
    for _ in 0..3 {
        invalid(verify(&authenticator, &new.token("u-1")).await);
    }
    assert_eq!((server.key_requests(), server.reviews()), (1, 3));
    *authenticator.keys.requested.lock().await = None;
    assert_eq!(verify(&authenticator, &new.token("u-1")).await, Ok(()));
    assert_eq!((server.key_requests(), server.reviews()), (2, 3));
    invalid(verify(&authenticator, &old.token("u-1")).await);
}

#[tokio::test]
async fn with_the_credentials_of_a_kubelet_each_token_is_reviewed_once() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let authenticator = authenticator(directory.path(), &server, None);
    let token = issuer.token("u-1");
    server.accept(&token, "u-1");
    for _ in 0..3 {
        assert_eq!(verify(&authenticator, &token).await, Ok(()));
    }
    assert_eq!((server.key_requests(), server.reviews()), (0, 1));
    let of_other_node = issuer.token("u-2");
    server.accept(&of_other_node, "u-2");
    assert_eq!(authenticator.verify(&read(&of_other_node).unwrap(), ADDRESS, false).await, Ok(()));
    drop(server);
    let restarted = without_api_server(directory.path());
    assert_eq!(verify(&restarted, &token).await, Ok(()));
    assert!(verify(&restarted, &of_other_node).await.is_err());
}

#[tokio::test]
async fn one_address_cannot_make_the_server_ask_without_limit() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[]);
    let authenticator = authenticator(directory.path(), &server, None);
    let good = issuer.token("u-1");
    server.accept(&good, "u-1");
    let mut outcomes = Vec::new();
    for _ in 0..200 {
        outcomes.push(verify(&authenticator, &issuer.token("u-2")).await);
    }
    let is_limited = |outcome: &&Result<(), TokenError>| matches!(outcome, Err(TokenError::Undecided(_)));
    assert!(outcomes.iter().filter(is_limited).count() > 100);
    let other = IpAddr::from([10, 0, 0, 7]);
    assert_eq!(authenticator.verify(&read(&good).unwrap(), other, true).await, Ok(()));
}

#[tokio::test]
async fn invalid_tokens_use_up_nothing_of_valid_ones_from_the_same_address() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[]);
    let authenticator = authenticator(directory.path(), &server, None);
    let withdrawn = issuer.token("u-1");
    for _ in 0..100 {
        assert!(invalid(verify(&authenticator, &withdrawn).await).contains("the API server rejects"));
        // Each signature is different.
        assert!(verify(&authenticator, &issuer.token("u-2")).await.is_err());
    }
    for _ in 0..5 {
        let renewed = issuer.token("u-1");
        server.accept(&renewed, "u-1");
        assert_eq!(verify(&authenticator, &renewed).await, Ok(()));
    }
}

#[tokio::test]
async fn concurrent_requests_with_a_new_token_need_one_review() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[]);
    let authenticator = authenticator(directory.path(), &server, None);
    // Requests wait one after the other while the keys are requested, so let that be over.
    invalid(verify(&authenticator, &issuer.token("u-2")).await);
    let token = issuer.token("u-1");
    server.accept(&token, "u-1");
    let outcomes = join_all((0..60).map(|_| verify(&authenticator, &token))).await;
    assert_eq!((outcomes, server.reviews()), (vec![Ok(()); 60], 2));
}

/// Lets a caller give up as soon as it would have to wait, again and again. Returns the first verdict.
async fn verify_impatiently(authenticator: &Authenticator, text: &str) -> Result<(), TokenError> {
    for _ in 0..6_000 {
        if let Some(verdict) = verify(authenticator, text).now_or_never() {
            return verdict;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("each attempt has had to wait");
}

#[tokio::test]
async fn caller_that_gives_up_cancels_neither_the_review_nor_the_request_for_the_keys() {
    let issuer = TokenIssuer::new("k1");
    for (own_token, key_requests_and_reviews) in [(None, (0, 1)), (Some(issuer.token("own")), (1, 0))] {
        let directory = tempfile::tempdir().unwrap();
        let server = TokenApiServer::start(&[&issuer]);
        let authenticator = authenticator(directory.path(), &server, own_token);
        let token = issuer.token("u-1");
        server.accept(&token, "u-1");
        assert_eq!(verify_impatiently(&authenticator, &token).await, Ok(()));
        assert_eq!((server.key_requests(), server.reviews()), key_requests_and_reviews);
    }
}

#[tokio::test]
async fn missing_rights_are_reported_until_they_are_granted() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let authenticator = authenticator(directory.path(), &server, Some(issuer.token("own")));
    let missing = || authenticator.missing_rights().descriptions().collect::<Vec<_>>().concat();
    server.grant_rights(false);
    assert!(matches!(verify(&authenticator, &issuer.token("u-1")).await, Err(TokenError::Undecided(_))));
    assert!(
        missing().contains("create TokenReviews") && missing().contains("/openid/v1/jwks"),
        "{}",
        missing()
    );

    server.grant_rights(true);
    assert_eq!(authenticator.requests.check_right_to_review().await, Some(true));
    *authenticator.keys.requested.lock().await = None;
    assert_eq!(verify(&authenticator, &issuer.token("u-1")).await, Ok(()));
    assert_eq!(missing(), "");
}

#[test]
fn host_token_is_secret_and_stays_the_same() {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    let authenticator = without_api_server(directory.path());
    let token = authenticator.host_token();
    assert!(token.len() >= 43 && authenticator.is_host_token(token) && !authenticator.is_host_token(""));
    assert!(without_api_server(directory.path()).is_host_token(token));
    assert!(!without_api_server(tempfile::tempdir().unwrap().path()).is_host_token(token));
    let mode = std::fs::metadata(directory.path().join("token")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[tokio::test]
async fn tokens_of_the_cluster_before_a_reset_are_not_trusted_after_a_restart() {
    let (issuer, directory) = (TokenIssuer::new("k1"), tempfile::tempdir().unwrap());
    let server = TokenApiServer::start(&[&issuer]);
    let tokens = [issuer.token("u-1"), TokenIssuer::new("k2").token("u-1")];
    server.accept(&tokens[1], "u-1");
    let first = authenticator(directory.path(), &server, Some(issuer.token("own")));
    for token in &tokens {
        verify(&first, token).await.unwrap();
    }
    std::fs::write(directory.path().join("token-cluster"), r#"{"authorities":1,"node_uid":"first"}"#)
        .unwrap();
    let restart = |has_api_server| match has_api_server {
        true => authenticator(directory.path(), &server, None),
        false => without_api_server(directory.path()),
    };
    for (node_uid, has_api_server, is_trusted) in
        [("first", true, true), ("second", false, true), ("second", true, false)]
    {
        let facts = ClusterFacts { node_uid: Some(node_uid.into()), ..Default::default() };
        let ((_source, facts), running) = (tokio::sync::watch::channel(facts), restart(has_api_server));
        let is_saved = || directory.path().join("token-node").exists();
        let mut follow = std::pin::pin!(running.follow_cluster(facts));
        for _ in 0..if is_trusted { 3 } else { 600 } {
            if !is_saved() {
                tokio::time::timeout(Duration::from_millis(50), &mut follow).await.unwrap_err();
            }
        }
        for token in &tokens {
            assert_eq!(
                verify(&restart(false), token).await.is_ok(),
                is_trusted,
                "{node_uid}, {has_api_server}"
            );
        }
    }
}

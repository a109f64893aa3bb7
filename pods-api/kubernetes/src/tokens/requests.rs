//! The requests to the API server that verifying tokens needs. They run on the thread `http`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Request;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use kube_client::Api;
use kube_client::core::params::PostParams;
use pods_api_core::apiserver::credentials::on_credentials_thread;
use pods_api_core::pod::PodUid;
use pods_api_process::causes::with_causes;
use pods_api_process::lock;
use tokio::time::timeout;

use super::authenticator::{ApiServerConnection, ConnectApiServer};
use super::cluster_keys::{ClusterKeys, KeySet};
use super::reviews::Verdict;
use super::rights::{MissingRights, Right};
use super::token::{ServiceAccountToken, TokenError, TokenOrigin};

/// How long the API server may take for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the requests. Each task that outlasts its caller has a clone.
#[derive(Clone)]
pub(super) struct TokenRequests {
    /// Locked by the blocking task that connects.
    connect: Arc<Mutex<ConnectApiServer>>,
    pub(super) missing_rights: Arc<MissingRights>,
}

impl TokenRequests {
    pub(super) fn new(connect: ConnectApiServer) -> Self {
        Self { connect: Arc::new(Mutex::new(connect)), missing_rights: Arc::default() }
    }

    /// Asks whether the server may create TokenReviews. Every user may ask this. `None` if there is no
    /// answer.
    pub(super) async fn check_right_to_review(&self) -> Option<bool> {
        let resource_attributes = Some(ResourceAttributes {
            verb: Some("create".to_owned()),
            group: Some("authentication.k8s.io".to_owned()),
            resource: Some("tokenreviews".to_owned()),
            ..ResourceAttributes::default()
        });
        let spec = SelfSubjectAccessReviewSpec { resource_attributes, non_resource_attributes: None };
        let question = SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() };

        let questions = Api::all(self.connect().await.ok()?.client);
        let response = timeout(ANSWER_TIMEOUT, questions.create(&PostParams::default(), &question)).await;
        let Ok(Ok(answer)) = response else { return None };

        let is_allowed = answer.status?.allowed;
        self.missing_rights.record(Right::CreateReviews, is_allowed);
        Some(is_allowed)
    }

    /// Requests the keys. Returns `None` if the server's credentials are not those of a service account.
    ///
    /// No request returns the issuer and the audience of the API server, so this reads them in the server's
    /// own token.
    pub(super) async fn keys(&self) -> Result<Option<ClusterKeys>, String> {
        let api_server = self.connect().await?;
        let Some(origin) = api_server.token.as_deref().and_then(TokenOrigin::of) else { return Ok(None) };
        let request = Request::get("/openid/v1/jwks").body(Vec::new()).expect("the path is valid");
        let KeySet { keys } = self.answer(Right::ReadKeys, api_server.client.request(request)).await?;
        Ok(Some(ClusterKeys { origin, keys }))
    }

    /// Asks the API server about a token that this server cannot verify. `doubt` says why it cannot.
    pub(super) fn review(
        &self,
        token: &ServiceAccountToken<'_>,
        doubt: &str,
    ) -> impl Future<Output = Verdict> + use<> {
        self.clone().review_text(token.text.to_owned(), token.pod.clone(), doubt.to_owned())
    }

    async fn review_text(self, token: String, pod: PodUid, doubt: String) -> Verdict {
        let status = match self.request_review(token).await {
            Ok(review) => review.status.unwrap_or_default(),
            Err(error) => return Err(undecided(&doubt, &format!("the API server does not help: {error}"))),
        };
        if status.authenticated != Some(true) {
            let reason = status.error.unwrap_or(doubt);
            return Err(TokenError::Invalid(format!("the API server rejects the token: {reason}")));
        }

        // Tokens of other issuers can claim any pod. The API server sets this field only for tokens that it
        // has issued.
        let pods = status.user.and_then(|user| user.extra?.remove("authentication.kubernetes.io/pod-uid"));
        if pods.is_some_and(|pods| pods == [pod.as_str()]) {
            Ok(())
        } else {
            Err(TokenError::invalid("the API server accepts the token, but not as that of a pod"))
        }
    }

    async fn request_review(&self, token: String) -> Result<TokenReview, String> {
        let api_server = self.connect().await?;
        let spec = TokenReviewSpec { token, ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        self.answer(Right::CreateReviews, Api::all(api_server.client).create(&PostParams::default(), &review))
            .await
    }

    /// Waits for the answer to a request that needs `right`, and records whether the server has that right.
    async fn answer<T>(
        &self,
        right: Right,
        request: impl Future<Output = Result<T, kube_client::Error>>,
    ) -> Result<T, String> {
        match timeout(ANSWER_TIMEOUT, request).await {
            Ok(Ok(answer)) => {
                self.missing_rights.record(right, true);
                Ok(answer)
            }
            Ok(Err(kube_client::Error::Api(status))) => {
                if status.code == 403 {
                    self.missing_rights.record(right, false);
                }
                Err(status.message.clone())
            }
            Ok(Err(error)) => Err(with_causes(&error)),
            Err(_) => Err(format!("no answer within {} s", ANSWER_TIMEOUT.as_secs())),
        }
    }

    async fn connect(&self) -> Result<ApiServerConnection, String> {
        let connect = self.connect.clone();
        let connected = on_credentials_thread(ANSWER_TIMEOUT, move || lock(&connect)()).await;
        connected.map_err(|error| format!("pods-api has no credentials: {error}"))?
    }
}

/// The error for a token that the keys cannot verify because of `doubt`, and the API server not because of
/// `reason`.
pub(super) fn undecided(doubt: &str, reason: &str) -> TokenError {
    TokenError::Undecided(format!("cannot verify the token: {doubt}, and {reason}; try again later"))
}

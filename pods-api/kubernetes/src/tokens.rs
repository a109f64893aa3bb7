//! Identifies pods by their service account tokens.
//!
//! Each agent in a pod has a token that names the pod. The API server has signed the token. This server
//! verifies the signature with the public keys of the cluster. It saves these keys, so agents can connect
//! while the control plane is away. It asks the API server only about tokens that the keys cannot verify, and
//! saves which ones it has accepted. It also asks about a token that the clocks reject, because they can be
//! wrong.

mod accepted;
mod authenticator;
mod cluster_keys;
mod requests;
mod reviews;
mod rights;
mod saved_keys;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod token;
mod untimely;

pub use authenticator::{ApiServerConnection, Authenticator, ConnectApiServer};
pub use cluster_keys::ClusterKeys;
pub(crate) use rights::MissingRights;
pub use token::TokenAccount;
pub use token::{ServiceAccountToken, TokenError};

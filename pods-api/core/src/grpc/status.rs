//! gRPC statuses: codes, messages and details, and their encoding in trailers.

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::service::Refusal;

/// The names of the status codes in Go, by their numbers. The kubelet's metrics use these names.
pub(super) const GO_CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The error with which a call ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) code: Code,
    /// The text for the client.
    pub(super) message: String,
    /// After which time the client can retry the call (google.rpc.RetryInfo).
    pub(super) retry_after: Option<Duration>,
    /// Why a lookup has found no pod (google.rpc.ErrorInfo).
    pub(super) reason: Option<&'static str>,
}

impl Status {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), retry_after: None, reason: None }
    }

    pub(super) fn invalid_argument(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// The message, truncated to [`MAX_MESSAGE_BYTES`], or to half of that if the details repeat it.
    pub(super) fn short_message(&self) -> &str {
        let max_bytes = if self.has_details() { MAX_MESSAGE_BYTES / 2 } else { MAX_MESSAGE_BYTES };
        &self.message[..self.message.floor_char_boundary(max_bytes)]
    }

    /// The value of `grpc-message`: the message with bytes outside 0x20..=0x7e and `%` percent-encoded.
    pub(super) fn encoded_message(&self) -> String {
        utf8_percent_encode(self.short_message(), ENCODED_IN_MESSAGE).to_string()
    }

    /// `grpc-status-details-bin` before base64: a google.rpc.Status. `None` if there are no details.
    pub(super) fn details(&self) -> Option<Vec<u8>> {
        if !self.has_details() {
            return None;
        }
        let mut details = ErrorDetails::new();
        if self.retry_after.is_some() {
            details.set_retry_info(self.retry_after);
        }
        if let Some(reason) = self.reason {
            details.set_error_info(reason, ERROR_DOMAIN, HashMap::new());
        }
        Some(tonic::Status::with_error_details(self.code, self.short_message(), details).details().to_vec())
    }

    fn has_details(&self) -> bool {
        self.retry_after.is_some() || self.reason.is_some()
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let code = match &refusal {
            // Starts like the kubelet's message, because clients compare that.
            Refusal::NotReady(sources) => {
                let message =
                    format!("Kubelet is initializing: pods-api is waiting for {}", sources.join(", "));
                return Self::new(Code::FailedPrecondition, message);
            }
            Refusal::Expired(_) => {
                return Self::new(Code::OutOfRange, format!("{refusal}, with x-pods-api-resume: 0"));
            }
            Refusal::UnknownPod(_) | Refusal::Ambiguous(_) => Code::FailedPrecondition,
            Refusal::Forbidden(_) => Code::PermissionDenied,
            Refusal::RateLimited(_) | Refusal::Exhausted(_) => Code::ResourceExhausted,
            Refusal::NotFound(_) | Refusal::OfHost(_) | Refusal::Released(_) => Code::NotFound,
            Refusal::OtherPidNamespace => Code::InvalidArgument,
            Refusal::ShuttingDown => Code::Unavailable,
        };
        Self { retry_after: refusal.retry_after(), ..Self::new(code, refusal.to_string()) }
    }
}

/// The domain of the reasons in google.rpc.ErrorInfo.
const ERROR_DOMAIN: &str = "pods-api";

/// Longer messages are truncated, because clients reject header sections of more than 8 KiB. A message can
/// quote a request, and percent-encoding can triple its length.
const MAX_MESSAGE_BYTES: usize = 2048;

/// Characters that `grpc-message` must encode in addition to those outside ASCII (gRPC over HTTP/2,
/// "Responses").
const ENCODED_IN_MESSAGE: &AsciiSet = &CONTROLS.add(b'%');

/// Senders can omit the padding, and receivers must accept both forms (gRPC over HTTP/2, "Requests").
const BIN: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Encodes the value of a `-bin` field in base64, without padding.
#[must_use]
pub(super) fn encode_bin(bytes: &[u8]) -> String {
    BIN.encode(bytes)
}

/// Decodes the value of a `-bin` field, with or without padding. `None` if it is not base64.
#[must_use]
pub(super) fn decode_bin(text: &[u8]) -> Option<Vec<u8>> {
    BIN.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded() {
        let status = Status::new(Code::NotFound, "pod 100% \"é\"\n");
        assert_eq!(status.encoded_message(), "pod 100%25 \"%C3%A9\"%0A");
    }

    #[test]
    fn long_messages_are_truncated() {
        let status = Status::new(Code::InvalidArgument, "é".repeat(5000));
        assert_eq!(status.encoded_message(), "%C3%A9".repeat(1024));
    }

    #[test]
    fn reason_becomes_error_info_and_fits_into_the_header_section() {
        let status = Status { reason: Some("HOST"), ..Status::new(Code::NotFound, "é".repeat(5000)) };
        let details = status.details().unwrap();
        assert!(status.encoded_message().len() + encode_bin(&details).len() < 7 << 10);
        let received = tonic::Status::with_details(Code::NotFound, "", details.into());
        let info = received.get_details_error_info().unwrap();
        assert_eq!((&*info.reason, &*info.domain), ("HOST", "pods-api"));
        assert!(received.get_details_retry_info().is_none());
    }

    #[test]
    fn every_code_has_a_go_name() {
        for (number, name) in GO_CODE_NAMES.iter().enumerate() {
            let code = format!("{:?}", Code::from_i32(number as i32));
            assert_eq!(*name, code.replace("Ok", "OK").replace("Cancelled", "Canceled"));
        }
    }

    #[test]
    fn bin_values_round_trip_and_padding_is_optional() {
        for length in 0..40u8 {
            let bytes: Vec<u8> = (0..length).map(|n| n.wrapping_mul(37)).collect();
            let text = encode_bin(&bytes);
            assert!(!text.contains('='));
            assert_eq!(decode_bin(text.as_bytes()).as_deref(), Some(&*bytes));
            let padded = format!("{text}{}", "=".repeat((4 - text.len() % 4) % 4));
            assert_eq!(decode_bin(padded.as_bytes()).as_deref(), Some(&*bytes));
        }
        for bad in ["A", "A===", "AA=A", "AA-A", "AAAAA", "\u{e9}"] {
            assert_eq!(decode_bin(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn a_retry_delay_becomes_retry_info() {
        let mut status = Status::new(Code::ResourceExhausted, "rejected by rate limit");
        assert_eq!(status.details(), None);
        status.retry_after = Some(Duration::from_millis(1500));
        let status = tonic::Status::with_details(
            Code::ResourceExhausted,
            "rejected by rate limit",
            status.details().unwrap().into(),
        );
        let info = status.get_details_retry_info().unwrap();
        assert_eq!(info.retry_delay, Some(Duration::from_millis(1500)));
    }
}

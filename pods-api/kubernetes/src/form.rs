//! Chooses the form of a response by the `Accept` header of the request.
//!
//! The header lists the forms that the client can read, the best first, such as
//! `application/json;as=Table;v=v1;g=meta.k8s.io,application/json`.

use http::{HeaderMap, header};

use super::protobuf;
use super::status::KubernetesStatus;

/// The form in which pods are sent. All but one are JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Whole objects.
    Pod,
    /// Only their `metadata`, as `PartialObjectMetadata`.
    Metadata,
    /// Rows of a `Table`, for kubectl.
    Table,
    /// Whole objects as the kubelet has them. Only its own list has this form.
    KubeletPod,
    /// Whole objects as protobuf.
    Protobuf,
}

/// How the server chooses between JSON and protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// For objects that the server has only as JSON.
    JsonIfAccepted,
    /// For the same objects, if no other server can answer in place of this one.
    JsonWithoutTables,
    /// The one that the client gives the highest `q`, or else names first. Go clients decode protobuf much
    /// faster.
    AsPreferred,
}

impl Form {
    /// As [`Form::negotiate`], with the headers of a request.
    pub fn of_request(headers: &HeaderMap, encoding: Encoding) -> Result<Self, KubernetesStatus> {
        // A value that is not text names no form.
        Self::negotiate(
            headers.get_all(header::ACCEPT).iter().map(|value| value.to_str().unwrap_or("?")),
            encoding,
        )
    }

    /// Returns the first form in `accept` that this server has. Without a value, this is whole objects.
    ///
    /// # Errors
    /// The server has none of them.
    fn negotiate<'a>(
        accept: impl IntoIterator<Item = &'a str>,
        encoding: Encoding,
    ) -> Result<Self, KubernetesStatus> {
        let headers = accept.into_iter().filter(|header| !header.is_empty());
        let mut clauses = headers.flat_map(|header| header.split(',')).collect::<Vec<_>>();
        if clauses.is_empty() {
            return Ok(Self::Pod);
        }
        if encoding == Encoding::AsPreferred {
            // The highest weight comes first. Clauses of equal weight keep their order.
            clauses.sort_by(|one, other| f32::total_cmp(&weight(other), &weight(one)));
        }

        let mut last_resort = None;
        for form in clauses.into_iter().filter_map(Self::of_clause) {
            if encoding == Encoding::JsonWithoutTables && !matches!(form, Self::Pod | Self::Metadata) {
                continue;
            }
            let is_last_resort = form == Self::Protobuf && encoding == Encoding::JsonIfAccepted;
            if !is_last_resort {
                return Ok(form);
            }
            last_resort = Some(form);
        }
        last_resort.ok_or_else(KubernetesStatus::not_acceptable)
    }

    /// The form that one clause names. `None` for an encoding or a type that this server does not have.
    fn of_clause(clause: &str) -> Option<Self> {
        let mut parts = clause.split(';').map(str::trim);
        let media_type = parts.next()?;
        let mut kind = "";
        let mut group = "";
        let mut version = "";
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name {
                "as" => kind = value,
                "g" => group = value,
                "v" => version = value,
                _ => {}
            }
        }

        // Only whole objects are available as protobuf.
        if kind.is_empty() && media_type.eq_ignore_ascii_case(protobuf::MEDIA_TYPE) {
            return Some(Self::Protobuf);
        }
        let accepts_json =
            ["application/json", "application/*", "*/*"].iter().any(|it| media_type.eq_ignore_ascii_case(it));
        if !accepts_json {
            return None;
        }

        let is_meta_v1 = group == "meta.k8s.io" && version == "v1";
        match kind {
            "" => Some(Self::Pod),
            "Table" if is_meta_v1 => Some(Self::Table),
            "PartialObjectMetadata" | "PartialObjectMetadataList" if is_meta_v1 => Some(Self::Metadata),
            _ => None,
        }
    }
}

/// The parameter `q` of a clause. It is 1 if the clause has none that is a number.
fn weight(clause: &str) -> f32 {
    let mut values = clause.split(';').filter_map(|part| part.trim().strip_prefix("q="));
    values.find_map(|value| value.parse().ok()).unwrap_or(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_form_that_can_be_served_is_chosen() {
        let meta = |kind: &str| format!("application/json;as={kind};v=v1;g=meta.k8s.io");
        for (accept, form) in [
            ("application/json", Form::Pod),
            ("*/*", Form::Pod),
            ("text/html, application/xml;q=0.9, */*;q=0.8", Form::Pod),
            // client-go, controller-runtime, discovery
            ("application/vnd.kubernetes.protobuf,application/json", Form::Pod),
            ("application/vnd.kubernetes.protobuf, */*", Form::Pod),
            (
                "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json",
                Form::Pod,
            ),
            ("application/vnd.kubernetes.protobuf", Form::Protobuf),
            // kubectl get
            (
                "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
                Form::Table,
            ),
            ("application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json", Form::Pod),
            // Metadata informers of client-go and of kube-rs
            (
                &format!(
                    "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,{},application/json",
                    meta("PartialObjectMetadataList")
                ),
                Form::Metadata,
            ),
            (&meta("PartialObjectMetadata"), Form::Metadata),
        ] {
            assert_eq!(Form::negotiate([accept], Encoding::JsonIfAccepted), Ok(form), "{accept}");
        }
        assert_eq!(Form::negotiate([], Encoding::JsonIfAccepted), Ok(Form::Pod));
        assert_eq!(Form::negotiate([""], Encoding::JsonIfAccepted), Ok(Form::Pod));
        assert_eq!(
            Form::negotiate(["text/html", "application/json"], Encoding::JsonIfAccepted),
            Ok(Form::Pod)
        );
        for accept in [
            "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io",
            "application/json;as=Pod;v=v1;g=",
        ] {
            assert_eq!(
                Form::negotiate([accept], Encoding::JsonIfAccepted).unwrap_err().code,
                406,
                "{accept}"
            );
        }
    }

    #[test]
    fn preferred_encoding_is_the_first_that_the_client_names() {
        for (accept, form) in [
            ("application/vnd.kubernetes.protobuf,application/json", Form::Protobuf),
            ("application/json,application/vnd.kubernetes.protobuf", Form::Pod),
        ] {
            assert_eq!(Form::negotiate([accept], Encoding::AsPreferred), Ok(form), "{accept}");
        }
    }
}

//! Calls CRI's methods, and accepts responses whose text is not UTF-8.
//!
//! Runtimes in Go pass on any bytes in annotations and messages. The generated client rejects such a
//! response, so one annotation of one pod would fail every list.

use std::marker::PhantomData;
use std::sync::LazyLock;

use bytes::Buf as _;
use http::uri::PathAndQuery;
use pods_api_wire::repair_message;
use prost::Message;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Response, Status, Streaming};

use super::Channel;

const SERVICE: &str = "runtime.v1.RuntimeService";
/// The list of a dense node is larger than gRPC's default limit of 4 MiB. The kubelet has this limit, too.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// The start of the message of a call whose response cannot be decoded.
const UNDECODABLE: &str = "cannot decode the response";

/// Read when the first response does not decode.
static SCHEMAS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(pods_api_proto::RUNTIME_DESCRIPTOR_SET).expect("the build wrote a descriptor set")
});

/// Calls a method that has one response.
pub(super) async fn call<T, U>(
    channel: &Channel,
    method: &'static str,
    request: T,
) -> Result<Response<U>, Status>
where
    T: Message + 'static,
    U: Message + Default + 'static,
{
    ready(channel).await?.unary(Request::new(request), path(method), CriCodec::new(method)).await
}

/// Calls a method that has a stream of responses.
pub(in crate::cri) async fn subscribe<T, U>(
    channel: &Channel,
    method: &'static str,
    request: T,
) -> Result<Response<Streaming<U>>, Status>
where
    T: Message + 'static,
    U: Message + Default + 'static,
{
    ready(channel).await?.server_streaming(Request::new(request), path(method), CriCodec::new(method)).await
}

/// Whether a call failed because its response cannot be decoded.
pub(super) fn is_undecodable(status: &Status) -> bool {
    status.code() == Code::Internal && status.message().starts_with(UNDECODABLE)
}

async fn ready(channel: &Channel) -> Result<Grpc<Channel>, Status> {
    let mut client = Grpc::new(channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    client.ready().await.map_err(Status::from_error)?;
    Ok(client)
}

fn path(method: &str) -> PathAndQuery {
    format!("/{SERVICE}/{method}").try_into().expect("the name of a method is valid in a path")
}

fn response_schema(method: &str) -> Option<MessageDescriptor> {
    Some(SCHEMAS.get_service_by_name(SERVICE)?.methods().find(|known| known.name() == method)?.output())
}

/// Encodes the request `T` of a method, and decodes its response `U`.
struct CriCodec<T, U> {
    method: &'static str,
    messages: PhantomData<fn(T) -> U>,
}

impl<T, U> CriCodec<T, U> {
    fn new(method: &'static str) -> Self {
        Self { method, messages: PhantomData }
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for CriCodec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::new(self.method)
    }

    fn decoder(&mut self) -> Self {
        Self::new(self.method)
    }
}

impl<T: Message, U> Encoder for CriCodec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, request: T, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        request.encode(out).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<T, U: Message + Default> Decoder for CriCodec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, input: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let bytes = input.copy_to_bytes(input.remaining());
        let error = match U::decode(&*bytes) {
            Ok(response) => return Ok(Some(response)),
            Err(error) => error,
        };
        match decode_repaired(self.method, &bytes) {
            Some(response) => Ok(Some(response)),
            None => Err(Status::internal(format!("{UNDECODABLE}: {error}"))),
        }
    }
}

/// Repairs the text in a response that is not UTF-8, and decodes it. Returns `None` if that does not help.
fn decode_repaired<U: Message + Default>(method: &str, response: &[u8]) -> Option<U> {
    let schema = response_schema(method)?;
    let mut repaired = Vec::with_capacity(response.len());
    repair_message(&schema, response, &mut repaired).ok()?;
    U::decode(&*repaired).ok()
}

//! The postcard wire format. A request is prefixed with its name, and a response is a `Result` whose error type is
//! [`RemoteError`].

use bytes::Bytes;
use i18n::{Text, text};
use serde::{Deserialize, Serialize};

use crate::rpc::{Request, RpcError};

/// An error reported by the receiving node.
#[derive(Serialize, Deserialize)]
pub(super) enum RemoteError {
    /// The node has no handler for the request, or cannot decode it.
    UnsupportedRequest,
    /// The handler returned an error.
    Failed(Text),
}

impl RemoteError {
    /// Encodes an error response, which is the same for every response type.
    pub(super) fn into_response(self) -> Bytes {
        encode(&Err::<(), Self>(self))
    }
}

/// Encodes a request for [`Handlers::handle`](crate::rpc::Handlers::handle).
pub fn encode_request<R: Request>(request: &R) -> Bytes {
    encode(&(R::NAME, request))
}

/// Decodes the response that the transport received from `node`.
///
/// # Errors
///
/// Returns the transport's error, the node's error, or [`RpcError::Failed`] if the response is malformed.
pub fn decode_response<R: Request>(node: u64, received: Result<Bytes, RpcError>) -> Result<R::Response, RpcError> {
    let bytes = received?;
    match decode::<Result<R::Response, RemoteError>>(node, &bytes) {
        Some(Ok(response)) => Ok(response),
        Some(Err(RemoteError::Failed(reason))) => Err(RpcError::Failed(reason)),
        Some(Err(RemoteError::UnsupportedRequest)) => Err(RpcError::UnsupportedRequest),
        // The handler may have run, so the caller must not treat the request as unhandled.
        None => Err(RpcError::Failed(text!("malformed response"))),
    }
}

/// Encodes a response that the caller sees as [`RpcError::Failed`].
#[must_use]
pub fn encode_failure(reason: Text) -> Bytes {
    RemoteError::Failed(reason).into_response()
}

/// Encodes a value for another node.
pub fn encode(value: &impl Serialize) -> Bytes {
    to_vec(value).into()
}

/// Like [`encode`], but returns a `Vec` for embedding in another message.
pub fn to_vec(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("plain data is always serializable")
}

/// Decodes a value received from `node`, counting and logging any failure.
#[must_use]
pub fn decode<'a, T: Deserialize<'a>>(node: u64, bytes: &'a [u8]) -> Option<T> {
    postcard::from_bytes(bytes)
        .inspect_err(|error| report_decode_error(node, std::any::type_name::<T>(), error))
        .ok()
}

fn report_decode_error(node: u64, expected: &str, error: &dyn std::error::Error) {
    crate::metrics::CLUSTER_FRAMES_UNREADABLE.increment();
    tracing::warn!(
        target: "cluster", node, expected, %error,
        "failed to decode a frame from a peer; check that all nodes run the same version"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Count;

    impl Request for Count {
        const NAME: &'static str = "count";
        type Response = u32;
    }

    #[test]
    fn malformed_response_is_not_reported_as_unhandled() {
        let response = decode_response::<Count>(2, Ok(Bytes::new()));
        assert!(matches!(response, Err(RpcError::Failed(_))), "{response:?}");
    }
}

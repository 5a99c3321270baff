//! Dispatches incoming requests by name.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use i18n::{Text, text};
use parking_lot::RwLock;

use crate::rpc::{
    Request,
    codec::{RemoteError, decode, encode},
};

/// A node's registry of request handlers. Clones share the registry.
#[derive(Clone, Default)]
pub struct Handlers {
    own: Arc<RwLock<HashMap<&'static str, Handler>>>,
    parent: Option<Arc<Self>>,
}

/// A type-erased handler, which returns `None` if the request is malformed.
type Handler = Arc<dyn Fn(u64, &[u8]) -> Option<PendingResponse> + Send + Sync>;
type PendingResponse = BoxFuture<'static, Bytes>;

impl Handlers {
    /// Creates a child registry, which falls back to this one for requests that it has no handler for.
    ///
    /// The parent does not reference the child, so the child's handlers can hold a strong reference to whatever owns
    /// the parent without creating a reference cycle.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            own: Arc::default(),
            parent: Some(Arc::new(self.clone())),
        }
    }

    /// Registers the handler for `R`. The handler's first argument is the ID of the calling node.
    ///
    /// # Panics
    ///
    /// Panics if a handler is already registered under the same name.
    pub fn register<R, F>(&self, handle: impl Fn(u64, R) -> F + Send + Sync + 'static)
    where
        R: Request,
        F: Future<Output = Result<R::Response, Text>> + Send + 'static,
    {
        let handler = move |from: u64, body: &[u8]| -> Option<PendingResponse> {
            let handling = handle(from, decode::<R>(from, body)?);
            Some(Box::pin(
                async move { encode(&handling.await.map_err(RemoteError::Failed)) },
            ))
        };
        assert!(
            self.find(R::NAME).is_none(),
            "duplicate handler for request {}",
            R::NAME
        );
        self.own.write().insert(R::NAME, Arc::new(handler));
    }

    /// Registers an infallible handler that holds `state` weakly. Requests fail once `state` has been dropped.
    ///
    /// # Panics
    ///
    /// Panics under the same conditions as [`Self::register`].
    pub fn register_weak<S, R, F>(&self, state: &Arc<S>, handle: impl Fn(Arc<S>, u64, R) -> F + Send + Sync + 'static)
    where
        S: Send + Sync + 'static,
        R: Request,
        F: Future<Output = R::Response> + Send + 'static,
    {
        let state = Arc::downgrade(state);
        self.register(move |from, request: R| {
            let handling = state.upgrade().map(|state| handle(state, from, request));
            async move {
                match handling {
                    Some(handling) => Ok(handling.await),
                    None => Err(text!("the node is shutting down")),
                }
            }
        });
    }

    /// Handles an encoded request from the node `from`, and returns the encoded response.
    pub async fn handle(&self, from: u64, request: Bytes) -> Bytes {
        match self.dispatch(from, &request) {
            Some(response) => response.await,
            None => RemoteError::UnsupportedRequest.into_response(),
        }
    }

    fn dispatch(&self, from: u64, request: &[u8]) -> Option<PendingResponse> {
        let (name, body) = postcard::take_from_bytes::<&str>(request).ok()?;
        let handler = self.find(name)?;
        handler(from, body)
    }

    fn find(&self, name: &str) -> Option<Handler> {
        let own = self.own.read().get(name).cloned();
        own.or_else(|| self.parent.as_ref()?.find(name))
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt as _;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::rpc::{RpcError, decode_response, encode_failure, encode_request};

    #[derive(Serialize, Deserialize)]
    struct Add(u64);

    impl Request for Add {
        const NAME: &'static str = "add";
        type Response = u64;
    }

    fn respond(handlers: &Handlers, request: &'static [u8]) -> Bytes {
        let handling = handlers.handle(1, Bytes::from_static(request));
        handling.now_or_never().expect("the handler completes immediately")
    }

    #[test]
    fn envelope_bytes_are_stable() {
        let handlers = Handlers::default();
        handlers.register(|from, Add(number)| ready(Ok(from + number)));

        assert_eq!(&encode_request(&Add(5))[..], b"\x03add\x05");
        assert_eq!(&respond(&handlers, b"\x03add\x05")[..], b"\x00\x06");
        assert_eq!(&respond(&handlers, b"\x03sub\x05")[..], b"\x01\x00");
        assert_eq!(&respond(&handlers, b"\x03add")[..], b"\x01\x00");
        assert_eq!(&respond(&handlers, b"")[..], b"\x01\x00");
        assert_eq!(&encode_failure(Text::default())[..], b"\x01\x01\x00\x00");
    }

    #[test]
    fn child_sees_handlers_added_to_parent_later() {
        let parent = Handlers::default();
        let child = parent.child();
        parent.register(|from, Add(number)| ready(Ok(from + number)));

        assert_eq!(&respond(&child, b"\x03add\x05")[..], b"\x00\x06");
    }

    #[test]
    fn weak_handler_fails_after_its_state_is_dropped() {
        let handlers = Handlers::default();
        let base = Arc::new(10_u64);
        handlers.register_weak(&base, |base, _, Add(number)| ready(*base + number));
        let call = || decode_response::<Add>(2, Ok(respond(&handlers, b"\x03add\x05")));

        assert_eq!(call(), Ok(15));
        drop(base);
        assert!(matches!(call(), Err(RpcError::Failed(_))));
    }
}

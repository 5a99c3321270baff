//! The API for users of this machine, who need no token: over the control socket, or in a command's own process.

use std::sync::Arc;

use axum::{
    BoxError, Router,
    body::{Body, Bytes, HttpBody},
    http::{Request, Response},
};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use ops::Actor;
use tokio_util::task::TaskTracker;

use crate::{ListenerScope, PREFIX, Services, router};

/// The API without a listener. Its caller knows who sends each request.
#[derive(Clone)]
pub struct LocalApi(TowerToHyperService<Router>);

impl LocalApi {
    /// Creates the API. `changes` is used as by [`router`].
    #[must_use]
    pub fn new(services: Arc<Services>, changes: &TaskTracker) -> Self {
        let api = router(services, ListenerScope::ControlSocket, changes);
        Self(TowerToHyperService::new(Router::new().nest(PREFIX, api)))
    }

    /// Responds to a request of a user of this machine. Errors are responses, too.
    pub async fn respond<B>(&self, actor: Actor, request: Request<B>) -> Response<Body>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(actor);
        let Ok(response) = self.0.call(request).await;
        response
    }
}

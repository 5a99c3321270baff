//! Tokenless API access for local OS users, either over the control socket or inside the CLI process.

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

/// The API as an in-process service. The caller is responsible for authenticating each request.
#[derive(Clone)]
pub struct LocalApi(TowerToHyperService<Router>);

impl LocalApi {
    /// Creates the service. See [`router`] for the purpose of `mutation_tasks`.
    #[must_use]
    pub fn new(services: Arc<Services>, mutation_tasks: &TaskTracker) -> Self {
        let api = router(services, ListenerScope::ControlSocket, mutation_tasks);
        Self(TowerToHyperService::new(Router::new().nest(PREFIX, api)))
    }

    /// Handles a request on behalf of `actor`. Failures are returned as error responses.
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

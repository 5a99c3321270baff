//! Adapts Hearth's HTTP client for `object_store`'s S3 backend.

use std::time::Duration;

use async_trait::async_trait;
use http_body_util::BodyExt;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    },
};

/// Timeout for receiving the response headers, including the time needed to upload one part.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone)]
pub(super) struct Client(pub(super) transport::http_client::Client);

impl HttpConnector for Client {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = self.0.send(request, REQUEST_TIMEOUT).await.map_err(|error| {
            let kind = match error {
                transport::http_client::Error::Connect { .. } => HttpErrorKind::Connect,
                transport::http_client::Error::Timeout { .. } => HttpErrorKind::Timeout,
                transport::http_client::Error::Response { .. } => HttpErrorKind::Request,
            };
            HttpError::new(kind, error)
        })?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

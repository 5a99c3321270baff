//! Tests HTTP upload (XEP-0363) by requesting a slot, then uploading, downloading and deleting a small file.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{
    Method, Request, StatusCode, Uri,
    client::conn::http1,
    header::{CONNECTION, HOST},
};
use hyper_util::rt::TokioIo;
use i18n::{Text, text};
use im::UploadService;
use ops::server::StepKind;
use protocol::{Element, ns};
use transport::Io;
use uploads::{Files, SELF_TEST_BYTES};

use super::{
    StepResult, Steps,
    certificates::{PresentedCertificate, Verifier, peer_unavailable},
    client::{Client, ClientError, check_log_advice},
    failed,
    network::Service,
    skipped,
};
use crate::Finding;

/// Maximum response size, large enough for a proxy's own error page.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

type HttpError = Box<dyn std::error::Error + Send + Sync>;

pub(super) async fn test(client: &mut Client, files: &Files, verifier: &Verifier<'_>, steps: &mut Steps) {
    if !files.settings().is_enabled {
        let all = [StepKind::UploadSlot, StepKind::Upload, StepKind::Download];
        return steps.skip(&all, &text!("uploads are disabled"));
    }
    let Some((put, get)) = steps.run(StepKind::UploadSlot, request_slot(client)).await else {
        return;
    };
    let content: String = base::random::hex_id().chars().cycle().take(SELF_TEST_BYTES).collect();
    if steps
        .run(StepKind::Upload, upload(verifier, &put, &content))
        .await
        .is_some()
    {
        steps.run(StepKind::Download, download(verifier, &get, &content)).await;
    }
    files.delete_for_self_test(get.path()).await;
}

/// Requests an upload slot and returns its PUT and GET URLs.
async fn request_slot(client: &mut Client) -> StepResult<(Uri, Uri)> {
    let service = format!("{}{}", UploadService::PREFIX, client.domain);
    let request = Element::new("request", ns::HTTP_UPLOAD)
        .attr("filename", "self-test.bin")
        .attr("size", SELF_TEST_BYTES.to_string());
    let urls = client.get(&service, &request).await.and_then(|slot| {
        let url = |name| slot.find(name, ns::HTTP_UPLOAD)?.get("url")?.parse::<Uri>().ok();
        url("put").zip(url("get")).ok_or(ClientError::Unexpected)
    });
    match urls {
        Ok(urls) => Ok((urls, text!("granted by {service}"))),
        Err(error) => Err(failed(
            text!("failed to get an upload slot from {service}: {error}"),
            check_log_advice(),
        )),
    }
}

async fn upload(verifier: &Verifier<'_>, url: &Uri, content: &str) -> StepResult<()> {
    send(verifier, Method::PUT, url, content.to_owned()).await?;
    Ok((
        (),
        text!("{bytes} bytes to {origin}", bytes = content.len(), origin = origin(url)),
    ))
}

async fn download(verifier: &Verifier<'_>, url: &Uri, content: &str) -> StepResult<()> {
    match send(verifier, Method::GET, url, String::new()).await? == content.as_bytes() {
        true => Ok(((), text!("the download matches the upload"))),
        false => Err(failed(
            text!(
                "{origin} returned content that differs from the upload",
                origin = origin(url)
            ),
            public_url_advice(),
        )),
    }
}

/// Sends a request and returns the response body. Any status other than 2xx is a failure.
async fn send(verifier: &Verifier<'_>, method: Method, url: &Uri, body: String) -> Result<Bytes, Finding> {
    let io = connect(verifier, url).await?;
    let origin = origin(url);
    match exchange(io, &method, url, body).await {
        Ok((status, body)) if status.is_success() => Ok(body),
        Ok((status, _)) => Err(failed(
            text!("{origin} responded to the file {method} request with {status}"),
            text!(
                "check http.public_url, make sure that any proxy forwards /upload, and look for file store errors \
                 in the log"
            ),
        )),
        Err(error) => Err(failed(
            text!("{origin} did not respond to the file {method} request: {error}"),
            public_url_advice(),
        )),
    }
}

/// Connects to the URL's origin. Reverse proxies are common for HTTP, so any trusted certificate is accepted.
async fn connect(verifier: &Verifier<'_>, url: &Uri) -> Result<Io, Finding> {
    let name = url.host().unwrap_or_default();
    let is_plain = url.scheme_str() == Some("http");
    let port = url.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
    let (socket, _) = Service::single_target(name, port)
        .connect()
        .await
        .map_err(|mut finding| {
            finding.message = text!("the upload URL is unreachable: {why}", why = finding.message);
            finding.advice = finding
                .advice
                .map(|advice| text!("correct http.public_url, or {advice}"));
            finding
        })?;
    if is_plain {
        return Ok(socket.into());
    }

    let origin = origin(url);
    let connected = verifier.handshake(socket.into(), name, Some("http/1.1")).await;
    let connected = connected.map_err(|error| {
        failed(
            text!("failed to establish TLS with {origin}: {error}"),
            public_url_advice(),
        )
    })?;

    let presented = PresentedCertificate::from_connection(&connected);
    if presented.is_trusted {
        return Ok(connected.io);
    }
    match verifier.is_own(&presented).await {
        Some(true) => Ok(connected.io),
        None => Err(skipped(peer_unavailable())),
        Some(false) => Err(failed(
            text!("{origin} presents an untrusted certificate that does not belong to this server"),
            text!("renew the proxy's certificate, or add its CA to tls.trust"),
        )),
    }
}

async fn exchange(io: Io, method: &Method, url: &Uri, body: String) -> Result<(StatusCode, Bytes), HttpError> {
    let request = Request::builder()
        .method(method.clone())
        .uri(url.path_and_query().map_or("/", |path| path.as_str()))
        .header(HOST, url.authority().map_or("", |authority| authority.as_str()))
        .header(CONNECTION, "close")
        .body(body)?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await?;
    let response = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
        Ok::<_, HttpError>((head.status, body.to_bytes()))
    };
    // A connection error also fails the request, so the connection's own result can be ignored.
    tokio::join!(response, connection).0
}

/// Returns the URL's scheme and authority, for use in messages. The path is omitted because it contains the access
/// token and differs on every run.
fn origin(url: &Uri) -> String {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    format!("{}://{authority}", url.scheme_str().unwrap_or_default())
}

fn public_url_advice() -> Text {
    text!("check http.public_url and any proxy at that URL")
}

//! XEP-0363: asks for a slot, uploads a small file, downloads it, and deletes it.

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
    certificates::{Seen, Verifier, not_all_members},
    client::{Client, ClientError, see_the_log},
    failed,
    network::Service,
    skipped,
};
use crate::Finding;

/// Maximum size of a response. A proxy may answer with a page of its own.
const RESPONSE_BYTES_MAX: usize = 256 * 1024;

type HttpError = Box<dyn std::error::Error + Send + Sync>;

pub(super) async fn test(client: &mut Client, files: &Files, verifier: &Verifier<'_>, steps: &mut Steps) {
    if !files.settings().is_enabled {
        let all = [StepKind::UploadSlot, StepKind::Upload, StepKind::Download];
        return steps.skip(&all, &text!("uploads are turned off"));
    }
    let Some((put, get)) = steps.run(StepKind::UploadSlot, slot(client)).await else {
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

/// Returns the addresses for the upload and for the download.
async fn slot(client: &mut Client) -> StepResult<(Uri, Uri)> {
    let service = format!("{}{}", UploadService::PREFIX, client.domain);
    let request = Element::new("request", ns::HTTP_UPLOAD)
        .attr("filename", "self-test.bin")
        .attr("size", SELF_TEST_BYTES.to_string());
    let urls = client.get(&service, &request).await.and_then(|slot| {
        let url = |name| slot.find(name, ns::HTTP_UPLOAD)?.get("url")?.parse::<Uri>().ok();
        url("put").zip(url("get")).ok_or(ClientError::Unexpected)
    });
    match urls {
        Ok(urls) => Ok((urls, text!("given by {service}"))),
        Err(error) => Err(failed(
            text!("{service} gives no slot for a file: {error}"),
            see_the_log(),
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
        true => Ok(((), text!("the same content came back"))),
        false => Err(failed(
            text!(
                "{origin} returns content that differs from the upload",
                origin = origin(url)
            ),
            check_the_address(),
        )),
    }
}

/// Sends a request, and returns the body of its response if that is a success.
async fn send(verifier: &Verifier<'_>, method: Method, url: &Uri, body: String) -> Result<Bytes, Finding> {
    let (io, origin) = (connect(verifier, url).await?, origin(url));
    match exchange(io, &method, url, body).await {
        Ok((status, body)) if status.is_success() => Ok(body),
        Ok((status, _)) => Err(failed(
            text!("{origin} answers {method} for a file with {status}"),
            text!("check http.public_url, that a proxy forwards /upload, and the log for errors of the file store"),
        )),
        Err(error) => Err(failed(
            text!("{origin} does not answer {method} for a file: {error}"),
            check_the_address(),
        )),
    }
}

/// Connects to the server of a URL. HTTP proxies are common, so every trusted certificate is accepted.
async fn connect(verifier: &Verifier<'_>, url: &Uri) -> Result<Io, Finding> {
    let (name, is_plain) = (url.host().unwrap_or_default(), url.scheme_str() == Some("http"));
    let port = url.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
    let (socket, _) = Service::at(name, port).connect().await.map_err(|mut finding| {
        finding.message = text!("the address for files does not work: {why}", why = finding.message);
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
            text!("{origin} gives no encrypted connection: {error}"),
            check_the_address(),
        )
    })?;
    let seen = Seen::of(&connected);
    if seen.is_trusted {
        return Ok(connected.io);
    }
    match verifier.is_own(&seen).await {
        Some(true) => Ok(connected.io),
        None => Err(skipped(not_all_members())),
        Some(false) => Err(failed(
            text!("{origin} presents a certificate that is not this server's, and that clients do not trust"),
            text!("renew the certificate of the proxy, or add its authority to tls.trust"),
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
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok::<_, HttpError>((head.status, body.to_bytes()))
    };
    // An error of the connection is also an error of the request.
    tokio::join!(response, connection).0
}

/// A URL without its path, which has the permission and changes each time.
fn origin(url: &Uri) -> String {
    let authority = url.authority().map_or("", |authority| authority.as_str());
    format!("{}://{authority}", url.scheme_str().unwrap_or_default())
}

fn check_the_address() -> Text {
    text!("check http.public_url, and any proxy at that address")
}

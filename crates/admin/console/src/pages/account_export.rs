//! `/accounts/{address}/export`: exports an account in the portable XEP-0227 format.

use axum::{
    body::Body,
    http::header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use import::accounts::ExportAccount;
use ops::{Download, Operation as _};

use crate::{
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::post(
        "/accounts/{address}/export",
        ExportAccount::PERMISSION,
        export,
    )]
}

async fn export(request: PageRequest) -> PageResult {
    let jid = request.param("address");
    let document = request.call(ExportAccount { jid: jid.to_owned() }).await?;
    Ok(download(jid, document))
}

/// Streams an account export as a file attachment.
pub(crate) fn download(jid: &str, document: Download) -> Response {
    let name = format!("attachment; filename=\"{}.xml\"", file_name(jid));
    let headers = [
        (CONTENT_TYPE, "application/xml; charset=utf-8".to_owned()),
        (CONTENT_DISPOSITION, name),
    ];
    (headers, Body::from_stream(document)).into_response()
}

/// Converts a JID to a safe filename by replacing special characters and stripping leading dots.
fn file_name(jid: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || matches!(character, '-' | '_' | '.' | '@');
    let name: String = jid
        .chars()
        .map(|character| if is_plain(character) { character } else { '_' })
        .collect();
    name.trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::file_name;

    #[test]
    fn file_name_is_sanitized_jid() {
        assert_eq!(file_name("alice@example.org"), "alice@example.org");
        assert_eq!(file_name("../a\"\r\n;@x"), "_a____@x");
    }
}

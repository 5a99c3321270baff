//! Content negotiation (RFC 9110 §12.5.3) and revalidation (§13.1.2) for static files.
//!
//! Only public, unchanging files are compressed. A page that combines a secret, such as a CSRF token, with text from
//! the request would leak that secret through its compressed size (BREACH).

use std::io::Write as _;

use axum::{
    body::Bytes,
    http::{
        HeaderMap, HeaderName, StatusCode,
        header::{ACCEPT_ENCODING, CONTENT_ENCODING, ETAG, IF_NONE_MATCH, VARY},
    },
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};

/// The parts of a file's responses that are worth computing only once.
#[derive(Clone)]
pub(crate) struct Variants {
    /// Hash of the content, so that all nodes send the same entity tags.
    digest: String,
    /// `None` if compression saves too little, as with most images and fonts.
    gzip: Option<Bytes>,
}

impl Variants {
    /// Hashes and compresses `content`. This takes about 100 ms per megabyte.
    pub(crate) fn new(content: &[u8]) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let gzip = encoder.write_all(content).and_then(|()| encoder.finish()).ok();
        Self {
            digest: HEXLOWER.encode(&Sha256::digest(content)[..8]),
            gzip: gzip
                .filter(|gzip| gzip.len() < content.len() - content.len() / 10)
                .map(|gzip| Bytes::copy_from_slice(&gzip)),
        }
    }

    /// Responds with the variant that the request prefers, or with 304 if the client has cached it. `uncompressed` is
    /// the response for the original content.
    pub(crate) fn respond(&self, request: &HeaderMap, uncompressed: impl IntoResponse) -> Response {
        let gzip = if prefers_gzip(request) {
            self.gzip.as_ref()
        } else {
            None
        };
        // RFC 9110 §8.8.3.3: each content coding has its own strong entity tag.
        let etag = match gzip {
            Some(_) => format!("\"{}-gzip\"", self.digest),
            None => format!("\"{}\"", self.digest),
        };
        let is_cached =
            list_items(request, IF_NONE_MATCH).any(|tag| tag == "*" || tag.trim_start_matches("W/") == etag);

        let headers = [(ETAG, etag), (VARY, "Accept-Encoding".to_owned())];
        if is_cached {
            return (StatusCode::NOT_MODIFIED, headers).into_response();
        }
        match gzip {
            Some(gzip) => (headers, [(CONTENT_ENCODING, "gzip")], gzip.clone()).into_response(),
            None => (headers, uncompressed).into_response(),
        }
    }
}

/// Returns whether the request accepts gzip and does not rank uncompressed content higher.
fn prefers_gzip(request: &HeaderMap) -> bool {
    let weight_of = |names: &[&str]| {
        let mut codings = list_items(request, ACCEPT_ENCODING).map(parse_coding);
        let found = codings.find(|(coding, _)| names.iter().any(|name| coding.eq_ignore_ascii_case(name)));
        found.map(|(_, weight)| weight)
    };
    let others = weight_of(&["*"]).unwrap_or(0.0);
    let gzip = weight_of(&["gzip", "x-gzip"]).unwrap_or(others);
    let identity = weight_of(&["identity"]).unwrap_or(others);
    gzip > 0.0 && gzip >= identity
}

/// Splits an item such as `gzip;q=0.5` into its coding and weight. A malformed weight counts as a refusal.
fn parse_coding(item: &str) -> (&str, f32) {
    let Some((coding, parameter)) = item.split_once(';') else {
        return (item, 1.0);
    };
    let weight = parameter.trim().strip_prefix(['q', 'Q']);
    let weight = weight.and_then(|weight| weight.strip_prefix('=')?.parse().ok());
    (coding.trim(), weight.unwrap_or(0.0))
}

/// Iterates over the items of a comma-separated header, which may span several lines.
fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn gzip_is_used_only_if_accepted_and_not_outranked() {
        for (lines, expected) in [
            (&[][..], false),
            (&[""], false),
            (&["gzip, deflate, br, zstd"], true),
            (&["br", "GZIP ; Q=0.5"], true),
            (&["x-gzip"], true),
            (&["*"], true),
            (&["br, notgzip"], false),
            (&["gzip;q=0"], false),
            (&["gzip;q=0.000, *"], false),
            (&["*;q=0"], false),
            (&["gzip;q=0.5, identity"], false),
            (&["gzip, identity;q=0.5, *;q=0"], true),
            (&["gzip;q=high"], false),
        ] {
            let lines_iter = lines.iter().copied().map(HeaderValue::from_static);
            let request = lines_iter.map(|line| (ACCEPT_ENCODING, line)).collect();
            assert_eq!(prefers_gzip(&request), expected, "{lines:?}");
        }
    }
}

//! Serves files installed alongside the binary: the web client and the manual.

use std::path::Path;

use axum::{
    body::Body,
    http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

/// Read buffer size for streaming a file.
const CHUNK_BYTES: usize = 64 * 1024;

/// Content types by file extension. Files with any other extension are not served.
const CONTENT_TYPES: [(&str, &str); 14] = [
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("ico", "image/x-icon"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("mp3", "audio/mpeg"),
    ("ogg", "audio/ogg"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("ttf", "font/ttf"),
    ("wasm", "application/wasm"),
    ("webp", "image/webp"),
    ("woff", "font/woff"),
    ("woff2", "font/woff2"),
];

/// Serves `path` from within `directory`. Returns `None` if the file is missing or may not be served.
pub(crate) async fn serve(directory: &Path, path: &str, cache_control: &'static str) -> Option<Response> {
    serve_as(&directory.join(path), content_type_for_path(path)?, cache_control).await
}

/// Like [`serve`], but does not validate the path. Use only for paths that an administrator with the owner role has
/// configured.
pub(crate) async fn serve_file(file: &Path, cache_control: &'static str) -> Option<Response> {
    serve_as(
        file,
        content_type_for_extension(file.extension()?.to_str()?)?,
        cache_control,
    )
    .await
}

async fn serve_as(file: &Path, content_type: &'static str, cache_control: &'static str) -> Option<Response> {
    let headers = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, cache_control)];
    let file = File::open(file).await.ok()?;
    let metadata = file.metadata().await.ok().filter(std::fs::Metadata::is_file)?;
    let length = [(CONTENT_LENGTH, metadata.len().to_string())];
    let content = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES));
    Some((headers, length, content).into_response())
}

/// Returns the content type for a relative path, or `None` if the path is unsafe or its extension is unknown.
fn content_type_for_path(path: &str) -> Option<&'static str> {
    if !is_safe_path(path) {
        return None;
    }
    let (_, extension) = path.rsplit_once('.')?;
    content_type_for_extension(extension)
}

fn content_type_for_extension(extension: &str) -> Option<&'static str> {
    let entry = CONTENT_TYPES.iter().find(|(candidate, _)| *candidate == extension);
    entry.map(|(_, content_type)| *content_type)
}

/// Returns whether `path` is relative and cannot escape its base directory.
pub(crate) fn is_safe_path(path: &str) -> bool {
    path.split('/').all(is_safe_segment)
}

/// Returns whether `text` is safe as one path segment: ASCII alphanumerics and `-_.` only, with no leading dot.
pub(crate) fn is_safe_segment(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::content_type_for_path;

    #[test]
    fn rejects_path_traversal_and_unknown_extensions() {
        for (path, expected) in [
            ("converse.min.js", Some("text/javascript; charset=utf-8")),
            (
                "chunkjs/locales/de-LC_MESSAGES-converse-po.js",
                Some("text/javascript; charset=utf-8"),
            ),
            ("webfonts/muli.ttf", Some("font/ttf")),
            ("../package.json", None),
            ("a/../../../hearth.js", None),
            ("/etc/x.js", None),
            ("a//x.js", None),
            (".secret.js", None),
            ("a\\..\\x.js", None),
            ("x.js\0", None),
            ("converse.js.map", None),
            ("LICENSE", None),
            ("js", None),
            ("", None),
        ] {
            assert_eq!(content_type_for_path(path), expected, "{path:?}");
        }
    }
}

//! Files that are installed beside the program: the chat client and the manual.

use std::path::Path;

use axum::{
    body::Body,
    http::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

/// Bytes that are read at a time.
const CHUNK_BYTES: usize = 64 * 1024;

/// Types of the files, by the ends of their names. Other files are not sent.
const TYPES: [(&str, &str); 14] = [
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

/// Sends the file at a path below the directory, with this `Cache-Control`. `None` if there is no such file.
pub(crate) async fn send(directory: &Path, path: &str, caching: &'static str) -> Option<Response> {
    send_as(&directory.join(path), type_of(path)?, caching).await
}

/// Like [`send`], for a file that an owner has named.
pub(crate) async fn send_file(file: &Path, caching: &'static str) -> Option<Response> {
    send_as(file, type_of_end(file.extension()?.to_str()?)?, caching).await
}

async fn send_as(file: &Path, kind: &'static str, caching: &'static str) -> Option<Response> {
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, caching)];
    let file = File::open(file).await.ok()?;
    let metadata = file.metadata().await.ok().filter(std::fs::Metadata::is_file)?;
    let length = [(CONTENT_LENGTH, metadata.len().to_string())];
    let content = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES));
    Some((headers, length, content).into_response())
}

/// Type of the file at a path below the directory. `None` if there cannot be one.
fn type_of(path: &str) -> Option<&'static str> {
    let (_, end) = path.rsplit_once('.').filter(|_| is_inside(path))?;
    type_of_end(end)
}

fn type_of_end(end: &str) -> Option<&'static str> {
    let known = TYPES.iter().find(|(known, _)| *known == end);
    known.map(|(_, kind)| *kind)
}

/// Whether a path stays below the directory at which it begins.
pub(crate) fn is_inside(path: &str) -> bool {
    path.split('/').all(is_name)
}

/// Whether a text can be a version, or a part of a path: it has plain signs, and does not lead to another directory.
pub(crate) fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::type_of;

    #[test]
    fn only_known_files_below_the_directory_are_sent() {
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
            assert_eq!(type_of(path), expected, "{path:?}");
        }
    }
}

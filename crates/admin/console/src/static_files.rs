//! Serves files installed alongside the binary: the web client and the manual.

use std::{
    collections::BTreeMap,
    fs::Metadata,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use axum::{
    body::Body,
    http::{
        HeaderMap,
        header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::{fs::File, task::spawn_blocking};
use tokio_util::io::ReaderStream;

use crate::compression::Variants;

/// Limit on the total original size of the files in [`CACHE`], whose compressed variants take about a quarter of that.
/// Further files are served uncompressed.
const MAX_CACHED_BYTES: u64 = 64 << 20;

/// The compressed variants of the files requested so far, shared by all listeners.
static CACHE: Mutex<BTreeMap<PathBuf, CachedFile>> = Mutex::new(BTreeMap::new());

struct CachedFile {
    version: FileVersion,
    /// Resolves to `None` if the file could not be read.
    variants: Shared<BoxFuture<'static, Option<Variants>>>,
}

/// Changes when a file is replaced. The modification time would not do, because npm sets it to a constant.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    inode: u64,
    changed_at: (i64, i64),
    bytes: u64,
}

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

/// Serves `path` from within `directory`, compressed if the request accepts that. Returns `None` if the file is missing
/// or may not be served.
pub(crate) async fn serve(
    directory: &Path,
    path: &str,
    cache_control: &'static str,
    request: &HeaderMap,
) -> Option<Response> {
    let content_type = content_type_for_path(path)?;
    let file = directory.join(path);
    let (uncompressed, metadata) = open(&file).await?;
    let response = match variants(file, &metadata).await {
        Some(variants) => variants.respond(request, uncompressed),
        None => uncompressed,
    };
    Some(([(CONTENT_TYPE, content_type), (CACHE_CONTROL, cache_control)], response).into_response())
}

/// Like [`serve`], but does not validate the path or compress the file. Use only for paths that an administrator with
/// the owner role has configured.
pub(crate) async fn serve_file(file: &Path, cache_control: &'static str) -> Option<Response> {
    let content_type = content_type_for_extension(file.extension()?.to_str()?)?;
    let (response, _) = open(file).await?;
    Some(([(CONTENT_TYPE, content_type), (CACHE_CONTROL, cache_control)], response).into_response())
}

/// Opens a regular file and returns a response that streams it.
async fn open(file: &Path) -> Option<(Response, Metadata)> {
    let file = File::open(file).await.ok()?;
    let metadata = file.metadata().await.ok().filter(Metadata::is_file)?;
    let length = [(CONTENT_LENGTH, metadata.len().to_string())];
    let content = Body::from_stream(ReaderStream::with_capacity(file, CHUNK_BYTES));
    Some(((length, content).into_response(), metadata))
}

/// Returns a file's variants. Each version of a file is compressed once, even if requests overlap or are canceled.
async fn variants(file: PathBuf, metadata: &Metadata) -> Option<Variants> {
    let version = FileVersion {
        inode: metadata.ino(),
        changed_at: (metadata.ctime(), metadata.ctime_nsec()),
        bytes: metadata.len(),
    };
    let variants = {
        let mut cache = CACHE.lock();
        let is_usable =
            |cached: &CachedFile| cached.version == version && !matches!(cached.variants.peek(), Some(None));
        if !cache.get(&file).is_some_and(is_usable) {
            cache.remove(&file);
            let cached_bytes: u64 = cache.values().map(|cached| cached.version.bytes).sum();
            if cached_bytes + version.bytes > MAX_CACHED_BYTES {
                return None;
            }
            let source = file.clone();
            let task = spawn_blocking(move || Some(Variants::new(&std::fs::read(source).ok()?)));
            let variants = task.map(|result| result.ok().flatten()).boxed().shared();
            cache.insert(file.clone(), CachedFile { version, variants });
        }
        cache.get(&file)?.variants.clone()
    };
    variants.await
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

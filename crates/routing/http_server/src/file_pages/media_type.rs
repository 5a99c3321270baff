//! Decides which media types browsers may display inline.
//!
//! Uploaded pages and scripts must never run under this server's origin.

/// Image types that are safe to display inline. SVG is excluded because it can contain scripts.
const INLINE_IMAGES: [&str; 6] = [
    "image/png",
    "image/jpeg",
    "image/gif",
    "image/webp",
    "image/avif",
    "image/heic",
];

/// Substrings that identify *active* media types, whose content a browser could execute or apply to a page. This
/// includes the legacy JavaScript types (WHATWG MIME Sniffing §4.6). XML types are detected separately.
const ACTIVE_TYPE_SUBSTRINGS: [&str; 6] = ["html", "javascript", "ecmascript", "jscript", "livescript", "css"];

/// Returns whether a browser may display the file rather than download it.
pub(super) fn is_inline(media_type: &str) -> bool {
    let is_media = ["audio/", "video/"].iter().any(|start| media_type.starts_with(start));
    INLINE_IMAGES.contains(&media_type) || (is_media && !is_active(media_type))
}

/// Returns the `Content-Type` to send, replacing active content types with `application/octet-stream`.
pub(super) fn sanitized(media_type: &str) -> &str {
    if is_active(media_type) {
        "application/octet-stream"
    } else {
        media_type
    }
}

fn is_active(media_type: &str) -> bool {
    media_type.ends_with("xml") || ACTIVE_TYPE_SUBSTRINGS.iter().any(|part| media_type.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_media_is_inline_and_active_types_are_replaced() {
        for (media_type, expect_inline, keeps_type) in [
            ("image/jpeg", true, true),
            ("audio/mp4", true, true),
            ("video/webm", true, true),
            ("application/pdf", false, true),
            (
                "application/vnd.openxmlformats-officedocument.wordprocessingml.document",
                false,
                true,
            ),
            ("text/plain", false, true),
            ("application/octet-stream", false, true),
            ("image/svg+xml", false, false),
            ("text/html", false, false),
            ("application/xhtml+xml", false, false),
            ("text/xml", false, false),
            ("text/javascript", false, false),
            ("application/ecmascript", false, false),
            ("text/jscript", false, false),
            ("text/livescript", false, false),
            ("text/css", false, false),
            ("video/x+xml", false, false),
        ] {
            assert_eq!(is_inline(media_type), expect_inline, "{media_type}");
            assert_eq!(sanitized(media_type) == media_type, keeps_type, "{media_type}");
        }
    }
}

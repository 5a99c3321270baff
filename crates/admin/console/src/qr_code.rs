//! Renders QR codes (ISO/IEC 18004) as a single inline SVG path.

use qrcode::{Color, EcLevel, QrCode};

/// Width of the quiet zone, in modules (§9.1).
const MARGIN: usize = 4;

/// A QR code, ready to embed in a template.
pub(crate) struct QrImage {
    /// Width and height in modules.
    pub(crate) side: usize,
    /// The dark modules as an SVG path.
    pub(crate) path: String,
}

/// Encodes `text` as a QR code. Returns `None` if it is too long.
pub(crate) fn encode(text: &str) -> Option<QrImage> {
    let code = QrCode::with_error_correction_level(text, EcLevel::M).ok()?;
    let width = code.width();
    let mut path = String::new();
    for (position, color) in code.to_colors().into_iter().enumerate() {
        if color == Color::Dark {
            let x = position % width + MARGIN;
            let y = position / width + MARGIN;
            path.push_str(&format!("M{x} {y}h1v1h-1z"));
        }
    }
    Some(QrImage {
        side: width + 2 * MARGIN,
        path,
    })
}

#[cfg(test)]
mod tests {
    use super::encode;

    #[test]
    fn qr_code_has_finder_pattern_and_quiet_zone() {
        let image = encode("otpauth://totp/x").expect("short input should fit");
        for corner in ["M4 4h1v1h-1z", "M10 10h1v1h-1z"] {
            assert!(image.path.contains(corner), "{corner}");
        }
        assert!(!image.path.contains("M3 ") && !image.path.contains(" 3h"));
        assert!(encode(&"x".repeat(10_000)).is_none());
    }
}

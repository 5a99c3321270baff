//! Per-host branding (name, accent color and logo) for end-user pages.

use axum::{
    extract::Path,
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse, Redirect, Response},
};
use data_encoding::HEXLOWER;
use ops::{branding::Color, web_client::WebClient};

use crate::{assets, fields::encode_segment, static_files};

/// A host's branding, as used by templates.
pub(crate) struct Brand {
    pub(crate) name: String,
    /// URL path of the logo.
    pub(crate) logo: String,
    /// URL path of the accent color stylesheet, if the host has an accent color.
    pub(crate) accent: Option<String>,
}

/// Minimum contrast ratio between text and its background (WCAG 2.2, level AA).
const MIN_CONTRAST: f64 = 4.5;
/// Worst-case background for contrast in the light theme: no actual background is darker.
const LIGHT_BACKGROUND: Color = Color([0xe4; 3]);
/// Worst-case background for contrast in the dark theme: no actual background is lighter.
const DARK_BACKGROUND: Color = Color([0x40; 3]);
/// `Cache-Control` value for logos and accent stylesheets. Their URLs contain no content hash, so browsers may cache
/// them for only a few minutes.
const CACHE_POLICY: &str = "public, max-age=300";

impl Brand {
    pub(crate) fn for_host(web_client: &WebClient, domain: &str) -> Self {
        let branding = web_client.branding(domain);
        Self {
            name: branding.name,
            logo: match branding.logo {
                Some(_) => format!("/brand/logo/{}", encode_segment(domain)),
                None => assets::icon().to_owned(),
            },
            accent: branding.color.map(|color| format!("/brand/accent/{}", hex(color))),
        }
    }
}

/// Serves a host's logo, or redirects to the default logo if the file cannot be read.
pub(crate) async fn logo(web_client: &WebClient, domain: &str) -> Response {
    let file = web_client.branding(domain).logo;
    let response = match &file {
        Some(file) => static_files::serve_file(file, CACHE_POLICY).await,
        None => None,
    };
    response.unwrap_or_else(|| Redirect::to(assets::icon()).into_response())
}

/// Serves a stylesheet that applies an accent color to both themes.
pub(crate) async fn accent(Path(color): Path<String>) -> Response {
    let Some(color) = Color::parse(&color) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let rule = |accent: Color, ink: &str| {
        let accent = hex(accent);
        format!(":root{{--accent:#{accent};--accent-ink:{ink};--accent-soft:#{accent}1a}}")
    };
    let light = rule(ensure_contrast(color, LIGHT_BACKGROUND, 0), "#fff");
    let dark = rule(ensure_contrast(color, DARK_BACKGROUND, u8::MAX), "#111");
    let headers = [(CONTENT_TYPE, "text/css;charset=utf-8"), (CACHE_CONTROL, CACHE_POLICY)];
    (headers, format!("{light}@media(prefers-color-scheme:dark){{{dark}}}")).into_response()
}

/// Blends a color toward black (0) or white (255), just far enough to be readable on the given background.
fn ensure_contrast(Color(channels): Color, background: Color, towards: u8) -> Color {
    let mixed = |percent: u16| {
        Color(channels.map(|channel| {
            let sum = u16::from(channel) * (100 - percent) + u16::from(towards) * percent;
            u8::try_from(sum / 100).unwrap_or(towards)
        }))
    };
    let found = (0..100)
        .map(mixed)
        .find(|candidate| contrast(*candidate, background) >= MIN_CONTRAST);
    found.unwrap_or(Color([towards; 3]))
}

/// Returns the WCAG 2.2 contrast ratio, from 1 to 21.
fn contrast(one: Color, other: Color) -> f64 {
    let [one, other] = [one, other].map(|color| luminance(color) + 0.05);
    one.max(other) / one.min(other)
}

fn luminance(Color(channels): Color) -> f64 {
    let linear = channels.map(|channel| match f64::from(channel) / 255.0 {
        low if low <= 0.04045 => low / 12.92,
        high => ((high + 0.055) / 1.055).powf(2.4),
    });
    linear
        .iter()
        .zip([0.2126, 0.7152, 0.0722])
        .map(|(value, weight)| value * weight)
        .sum()
}

fn hex(Color(channels): Color) -> String {
    HEXLOWER.encode(&channels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_accent_color_is_readable_in_both_themes() {
        // Reference value: the lightest gray that is readable on white.
        assert!((4.5..4.6).contains(&contrast(Color([0x76; 3]), Color([0xff; 3]))));
        let steps = [0, 0x40, 0x80, 0xc0, 0xff];
        for index in 0..125 {
            let color = Color([steps[index / 25], steps[index / 5 % 5], steps[index % 5]]);
            for (background, towards, ink) in [(LIGHT_BACKGROUND, 0, 0xff), (DARK_BACKGROUND, 0xff, 0x11)] {
                let accent = ensure_contrast(color, background, towards);
                let least = contrast(accent, background).min(contrast(accent, Color([ink; 3])));
                assert!(least >= MIN_CONTRAST, "{color:?} became {accent:?}");
            }
        }
        let blue = Color([0x0b, 0x57, 0xd0]);
        assert_eq!(
            ensure_contrast(blue, LIGHT_BACKGROUND, 0),
            blue,
            "an already readable color should be unchanged"
        );
    }
}

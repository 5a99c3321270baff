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
use ops::{branding::Colour, chat_page::ChatPage};

use crate::{assets, fields::segment, static_files};

/// A host's branding, as used by templates.
pub(crate) struct Brand {
    pub(crate) name: String,
    /// URL path of the logo.
    pub(crate) logo: String,
    /// URL path of the accent color stylesheet, if the host has an accent color.
    pub(crate) accent: Option<String>,
}

/// Minimum contrast ratio between text and its background (WCAG 2.2, level AA).
const CONTRAST_MIN: f64 = 4.5;
/// At least as dark as every background in the light theme.
const LIGHT_GROUND: Colour = Colour([0xe4; 3]);
/// At least as light as every background in the dark theme.
const DARK_GROUND: Colour = Colour([0x40; 3]);
/// These paths are unversioned, so browsers may cache them for only a few minutes.
const CACHING: &str = "public, max-age=300";

impl Brand {
    pub(crate) fn of(page: &ChatPage, domain: &str) -> Self {
        let branding = page.branding(domain);
        Self {
            name: branding.name,
            logo: match branding.logo {
                Some(_) => format!("/brand/logo/{}", segment(domain)),
                None => assets::icon().to_owned(),
            },
            accent: branding.colour.map(|colour| format!("/brand/accent/{}", hex(colour))),
        }
    }
}

/// Serves a host's logo, or redirects to the default logo if the file cannot be read.
pub(crate) async fn logo(page: &ChatPage, domain: &str) -> Response {
    let file = page.branding(domain).logo;
    let sent = match &file {
        Some(file) => static_files::send_file(file, CACHING).await,
        None => None,
    };
    sent.unwrap_or_else(|| Redirect::to(assets::icon()).into_response())
}

/// Serves a stylesheet that applies an accent color to both themes.
pub(crate) async fn accent(Path(colour): Path<String>) -> Response {
    let Some(colour) = Colour::parse(&colour) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let rule = |accent: Colour, ink: &str| {
        let accent = hex(accent);
        format!(":root{{--accent:#{accent};--accent-ink:{ink};--accent-soft:#{accent}1a}}")
    };
    let light = rule(readable(colour, LIGHT_GROUND, 0), "#fff");
    let dark = rule(readable(colour, DARK_GROUND, u8::MAX), "#111");
    let headers = [(CONTENT_TYPE, "text/css;charset=utf-8"), (CACHE_CONTROL, CACHING)];
    (headers, format!("{light}@media(prefers-color-scheme:dark){{{dark}}}")).into_response()
}

/// Blends a color toward black (0) or white (255), just far enough to be readable on the given background.
fn readable(Colour(channels): Colour, ground: Colour, towards: u8) -> Colour {
    let mixed = |percent: u16| {
        Colour(channels.map(|channel| {
            let sum = u16::from(channel) * (100 - percent) + u16::from(towards) * percent;
            u8::try_from(sum / 100).unwrap_or(towards)
        }))
    };
    let found = (0..100).map(mixed).find(|it| contrast(*it, ground) >= CONTRAST_MIN);
    found.unwrap_or(Colour([towards; 3]))
}

/// Returns the WCAG 2.2 contrast ratio, from 1 to 21.
fn contrast(one: Colour, other: Colour) -> f64 {
    let [one, other] = [one, other].map(|colour| luminance(colour) + 0.05);
    one.max(other) / one.min(other)
}

fn luminance(Colour(channels): Colour) -> f64 {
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

fn hex(Colour(channels): Colour) -> String {
    HEXLOWER.encode(&channels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_colour_becomes_readable_in_both_themes() {
        // Reference value: the lightest gray that is readable on white.
        assert!((4.5..4.6).contains(&contrast(Colour([0x76; 3]), Colour([0xff; 3]))));
        let steps = [0, 0x40, 0x80, 0xc0, 0xff];
        for index in 0..125 {
            let colour = Colour([steps[index / 25], steps[index / 5 % 5], steps[index % 5]]);
            for (ground, towards, ink) in [(LIGHT_GROUND, 0, 0xff), (DARK_GROUND, 0xff, 0x11)] {
                let accent = readable(colour, ground, towards);
                let least = contrast(accent, ground).min(contrast(accent, Colour([ink; 3])));
                assert!(least >= CONTRAST_MIN, "{colour:?} became {accent:?}");
            }
        }
        let blue = Colour([0x0b, 0x57, 0xd0]);
        assert_eq!(readable(blue, LIGHT_GROUND, 0), blue, "an already readable color should be unchanged");
    }
}

//! Recommends chat apps for the visitor's platform.

use axum::http::{HeaderMap, header::USER_AGENT};

/// The visitor's platform, inferred from the `User-Agent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Platform {
    /// Android phone or tablet.
    Android,
    /// iPhone or iPad.
    Ios,
    /// A Mac, or an iPad whose browser identifies as one.
    Mac,
    /// Any other computer.
    Computer,
}

/// A chat app and its home page.
pub(crate) struct App {
    pub(crate) name: &'static str,
    pub(crate) url: &'static str,
}

const CONVERSATIONS: App = app("Conversations", "https://conversations.im/");
const CHEOGRAM: App = app("Cheogram", "https://cheogram.com/");
const MONAL: App = app("Monal", "https://monal-im.org/");
const SISKIN: App = app("Siskin IM", "https://siskin.im/");
const GAJIM: App = app("Gajim", "https://gajim.org/");
const DINO: App = app("Dino", "https://dino.im/");

const fn app(name: &'static str, url: &'static str) -> App {
    App { name, url }
}

impl Platform {
    pub(crate) fn from_headers(headers: &HeaderMap) -> Self {
        let user_agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let user_agent = user_agent.unwrap_or_default();
        let has = |names: &[&str]| names.iter().any(|name| user_agent.contains(name));
        if has(&["Android"]) {
            Self::Android
        } else if has(&["iPhone", "iPad", "iPod"]) {
            Self::Ios
        } else if has(&["Macintosh"]) {
            Self::Mac
        } else {
            Self::Computer
        }
    }

    /// Returns whether this is a mobile platform, where apps can open invitation links. Few desktop apps can.
    pub(crate) fn is_phone(self) -> bool {
        matches!(self, Self::Android | Self::Ios)
    }

    /// Returns the recommended apps, most popular first.
    pub(crate) fn apps(self) -> &'static [App] {
        match self {
            Self::Android => &[CONVERSATIONS, CHEOGRAM],
            Self::Ios => &[MONAL, SISKIN],
            Self::Mac => &[MONAL, GAJIM],
            Self::Computer => &[GAJIM, DINO],
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn detects_platform_from_user_agent() {
        for (browser, expected) in [
            (
                "Mozilla/5.0 (Android 15; Mobile; rv:140.0) Gecko/140.0 Firefox/140.0",
                Platform::Android,
            ),
            (
                "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Mobile",
                Platform::Android,
            ),
            (
                "Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X) AppleWebKit/605.1.15 Mobile/15E148",
                Platform::Ios,
            ),
            (
                "Mozilla/5.0 (Macintosh; Intel Mac OS X 10_15_7) AppleWebKit/605.1.15",
                Platform::Mac,
            ),
            (
                "Mozilla/5.0 (Windows NT 10.0; Win64; x64; rv:140.0) Gecko/20100101",
                Platform::Computer,
            ),
            ("", Platform::Computer),
        ] {
            let headers = HeaderMap::from_iter([(USER_AGENT, HeaderValue::from_static(browser))]);
            assert_eq!(Platform::from_headers(&headers), expected, "{browser}");
        }
        assert_eq!(Platform::from_headers(&HeaderMap::new()), Platform::Computer);
    }
}

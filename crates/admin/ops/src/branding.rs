//! Per-host branding (name, color and logo) for user-facing pages.

use std::path::{Path, PathBuf};

use base::settings::{Check, Properties};
use i18n::StaticText;

/// Maximum number of lines per property.
const MAX_LINES: usize = 256;

const NAME_CHECK: Check = Check {
    allowed: StaticText("a name of up to 60 characters"),
    is_allowed: |text| all_values_valid(text, |name| name.chars().count() <= 60),
};

const COLOR_CHECK: Check = Check {
    allowed: StaticText("a color such as #0b57d0"),
    is_allowed: |text| all_values_valid(text, |color| Color::parse(color).is_some()),
};

const LOGO_CHECK: Check = Check {
    allowed: StaticText("an absolute path ending in .svg, .png or .webp"),
    is_allowed: |text| {
        all_values_valid(text, |file| {
            let file = Path::new(file);
            let types = ["svg", "png", "webp"];
            file.is_absolute()
                && file
                    .extension()
                    .is_some_and(|extension| types.iter().any(|allowed| extension == *allowed))
        })
    },
};

/// Branding properties. Each holds a default for all hosts, plus optional `domain=value` lines that override it.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct BrandingSettings {
    /// Shown in the web client, on invitations and in the account portal. Defaults to the domain. Add a line such as
    /// example.org=Example to override it for one host.
    #[property("branding.name", "Service name", text = NAME_CHECK, lines)]
    #[effects(none)]
    pub name: String,
    /// Color of buttons and links on user-facing pages, such as #0b57d0. It is darkened or lightened as needed for
    /// contrast. Add a line such as example.org=#0b57d0 to override it for one host.
    #[property("branding.color", "Accent color", text = COLOR_CHECK, lines)]
    #[effects(none)]
    pub color: String,
    /// Path to a square SVG, PNG or WebP image. The path must be the same on every node. Add a line such as
    /// example.org=/etc/hearth/logo.svg to override it for one host.
    #[property("branding.logo", "Logo", text = LOGO_CHECK, lines)]
    #[effects(none)]
    pub logo: String,
}

/// The resolved branding for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branding {
    /// Service name, which defaults to the domain.
    pub name: String,
    /// Accent color, if configured.
    pub color: Option<Color>,
    /// Path to the logo, if configured. The file may not exist.
    pub logo: Option<PathBuf>,
}

/// An sRGB color as `[red, green, blue]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Color(pub [u8; 3]);

impl BrandingSettings {
    /// Resolves the branding for a host, preferring its overrides to the defaults.
    #[must_use]
    pub fn for_host(&self, domain: &str) -> Branding {
        Branding {
            name: value_for(&self.name, domain).unwrap_or(domain).to_owned(),
            color: value_for(&self.color, domain).and_then(Color::parse),
            logo: value_for(&self.logo, domain).map(PathBuf::from),
        }
    }
}

impl Color {
    /// Parses six hexadecimal digits with an optional leading `#`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('#').unwrap_or(text);
        let is_valid = digits.len() == 6 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let [_, channels @ ..] = u32::from_str_radix(digits, 16).ok()?.to_be_bytes();
        is_valid.then_some(Self(channels))
    }
}

/// Splits a property into `(domain, value)` pairs. The default value has no domain.
fn entries(text: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(|line| match line.split_once('=') {
        Some((domain, value)) => (Some(domain.trim()), value.trim()),
        None => (None, line),
    })
}

fn all_values_valid(text: &str, is_allowed: fn(&str) -> bool) -> bool {
    entries(text).count() <= MAX_LINES && entries(text).all(|(_, value)| !value.is_empty() && is_allowed(value))
}

fn value_for<'a>(text: &'a str, domain: &str) -> Option<&'a str> {
    let host_entry = entries(text).find(|(host, _)| host.is_some_and(|host| host.eq_ignore_ascii_case(domain)));
    let entry = host_entry.or_else(|| entries(text).find(|(host, _)| host.is_none()));
    entry.map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_line_overrides_default() {
        let settings = BrandingSettings {
            name: "one.example = One, Ltd.".to_owned(),
            color: "#000001\r\none.example=#0b57D0".to_owned(),
            logo: String::new(),
        };
        let brandings = ["one.example", "two.example"].map(|domain| settings.for_host(domain));
        assert_eq!(
            brandings
                .each_ref()
                .map(|branding| (branding.name.as_str(), branding.color)),
            [
                ("One, Ltd.", Some(Color([0x0b, 0x57, 0xd0]))),
                ("two.example", Some(Color([0, 0, 1])))
            ]
        );
    }

    #[test]
    fn invalid_colors_and_logo_paths_are_rejected() {
        for text in ["red", "#fff", "#+12345", "#123456;}", "a.example="] {
            assert!(!(COLOR_CHECK.is_allowed)(text), "{text}");
        }
        for text in [
            "logo.png",
            "/var/lib/hearth/secret.key",
            "/a.png\na.example=/etc/passwd",
        ] {
            assert!(!(LOGO_CHECK.is_allowed)(text), "{text}");
        }
    }
}

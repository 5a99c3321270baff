//! Name, colour and logo of a host on the pages for its users.

use std::path::{Path, PathBuf};

use base::settings::{Check, Properties};
use i18n::StaticText;

/// Most lines of one property.
const LINES_MAX: usize = 256;

const NAMES: Check = Check {
    allowed: StaticText("names of up to 60 characters"),
    is_allowed: |text| has_only(text, |name| name.chars().count() <= 60),
};

const COLOURS: Check = Check {
    allowed: StaticText("colours such as #0b57d0"),
    is_allowed: |text| has_only(text, |colour| Colour::parse(colour).is_some()),
};

const LOGOS: Check = Check {
    allowed: StaticText("absolute file names that end with .svg, .png or .webp"),
    is_allowed: |text| {
        has_only(text, |file| {
            let (file, types) = (Path::new(file), ["svg", "png", "webp"]);
            file.is_absolute()
                && file
                    .extension()
                    .is_some_and(|end| types.iter().any(|known| end == *known))
        })
    },
};

/// Settings of the pages for users. Each has one value for all hosts, and lines `domain=value` for single ones.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct BrandingSettings {
    /// Shown on the chat page, on invitations and on the page for users. Empty: the domain. A further line such as
    /// example.org=Example applies to one host.
    #[property("branding.name", "Name of your service", text = NAMES, lines)]
    #[effects(none)]
    pub name: String,
    /// Colour of buttons and links on the pages for users, such as #0b57d0. It is made darker or lighter where text
    /// would be hard to read. A further line such as example.org=#0b57d0 applies to one host.
    #[property("branding.color", "Accent colour", text = COLOURS, lines)]
    #[effects(none)]
    pub colour: String,
    /// File with a square picture (SVG, PNG or WebP), at the same place on every server. A further line such as
    /// example.org=/etc/hearth/logo.svg applies to one host.
    #[property("branding.logo", "Logo", text = LOGOS, lines)]
    #[effects(none)]
    pub logo: String,
}

/// Name, colour and logo of one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branding {
    /// The name; by default the domain.
    pub name: String,
    /// The accent colour, if one is set.
    pub colour: Option<Colour>,
    /// File of the logo, if one is set. It may be missing.
    pub logo: Option<PathBuf>,
}

/// A colour in sRGB: red, green and blue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Colour(pub [u8; 3]);

impl BrandingSettings {
    /// The values for the host with this domain.
    #[must_use]
    pub fn of(&self, domain: &str) -> Branding {
        Branding {
            name: value_for(&self.name, domain).unwrap_or(domain).to_owned(),
            colour: value_for(&self.colour, domain).and_then(Colour::parse),
            logo: value_for(&self.logo, domain).map(PathBuf::from),
        }
    }
}

impl Colour {
    /// Parses six hexadecimal digits, with or without a `#` before them.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('#').unwrap_or(text);
        let is_valid = digits.len() == 6 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        let [_, channels @ ..] = u32::from_str_radix(digits, 16).ok()?.to_be_bytes();
        is_valid.then_some(Self(channels))
    }
}

/// The values in a property, each with its domain if it has one.
fn entries(text: &str) -> impl Iterator<Item = (Option<&str>, &str)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(|line| match line.split_once('=') {
        Some((domain, value)) => (Some(domain.trim()), value.trim()),
        None => (None, line),
    })
}

fn has_only(text: &str, is_allowed: fn(&str) -> bool) -> bool {
    entries(text).count() <= LINES_MAX && entries(text).all(|(_, value)| !value.is_empty() && is_allowed(value))
}

fn value_for<'a>(text: &'a str, domain: &str) -> Option<&'a str> {
    let own = entries(text).find(|(host, _)| host.is_some_and(|host| host.eq_ignore_ascii_case(domain)));
    let found = own.or_else(|| entries(text).find(|(host, _)| host.is_none()));
    found.map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_a_host_wins_over_the_one_for_all() {
        let settings = BrandingSettings {
            name: "one.example = One, Ltd.".to_owned(),
            colour: "#000001\r\none.example=#0b57D0".to_owned(),
            logo: String::new(),
        };
        let found = ["one.example", "two.example"].map(|domain| settings.of(domain));
        assert_eq!(
            found.each_ref().map(|it| (it.name.as_str(), it.colour)),
            [
                ("One, Ltd.", Some(Colour([0x0b, 0x57, 0xd0]))),
                ("two.example", Some(Colour([0, 0, 1])))
            ]
        );
    }

    #[test]
    fn only_colours_and_pictures_are_accepted() {
        for text in ["red", "#fff", "#+12345", "#123456;}", "a.example="] {
            assert!(!(COLOURS.is_allowed)(text), "{text}");
        }
        for text in [
            "logo.png",
            "/var/lib/hearth/secret.key",
            "/a.png\na.example=/etc/passwd",
        ] {
            assert!(!(LOGOS.is_allowed)(text), "{text}");
        }
    }
}

//! Link detection in message text.

use std::ops::Range;

use linkify::{Link, LinkFinder, LinkKind};
use url::Url;

/// Returns the byte range and domain of each link. A link without a scheme must have a `www.` prefix or a path, so that
/// file names do not match.
pub(crate) fn find_in(text: &str) -> Vec<(Range<usize>, String)> {
    if !text.contains('/')
        && !text
            .as_bytes()
            .windows(4)
            .any(|window| window.eq_ignore_ascii_case(b"www."))
    {
        return Vec::new();
    }
    let mut finder = LinkFinder::new();
    finder.kinds(&[LinkKind::Url]).url_must_have_scheme(false);
    let has_no_scheme = |link: &Link<'_>| match link.as_str().split_once('/') {
        Some((first, _)) => !first.ends_with(':'),
        None => link.as_str().to_ascii_lowercase().starts_with("www."),
    };
    let schemeless = finder.links(text).filter(has_no_scheme);
    find_with_scheme(text)
        .chain(schemeless.map(|link| (link.start()..link.end(), parse_domain(link.as_str()))))
        .collect()
}

/// Finds links with a scheme. Anything after `://` counts, because clients and browsers are more lenient than the
/// standard.
fn find_with_scheme(text: &str) -> impl Iterator<Item = (Range<usize>, String)> {
    text.match_indices("://").filter_map(|(at, separator)| {
        let before = &text[..at];
        let after = &text[at + separator.len()..];
        let rest = after.split("://").next()?.split(char::is_whitespace).next()?;
        let rest = rest.trim_end_matches(['.', ',', ';', ':', '!', '?', ')', ']', '>', '"', '\'']);
        let start = before.trim_end_matches(|ch: char| ch.is_ascii_alphanumeric()).len();
        (!rest.is_empty()).then(|| (start..at + separator.len() + rest.len(), parse_domain(rest)))
    })
}

/// Extracts the domain as a browser would, so `good.example@evil.example` yields `evil.example`. Returns an empty
/// string if there is no domain.
fn parse_domain(without_scheme: &str) -> String {
    let url = Url::parse(&format!("https://{without_scheme}")).ok();
    url.as_ref().and_then(Url::host_str).unwrap_or_default().to_owned()
}

/// Returns whether `domain` or one of its parent domains is in `allowed`.
pub(crate) fn is_allowed(domain: &str, allowed: &[String]) -> bool {
    let is_covered_by = |allowed: &String| {
        domain
            .strip_suffix(allowed)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    allowed.iter().any(is_covered_by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_only_links_outside_allowlist() {
        for (text, has_other) in [
            ("see https://evil.example/x.", true),
            ("WWW.evil.example", true),
            ("bit.ly/x", true),
            ("https://good.example@evil.example/", true),
            ("https://notgood.example/", true),
            ("evil.example/?https://good.example", true),
            ("https:///evil.example", true),
            ("https://134744072/", true),
            ("1https://-a.evil.example", true),
            ("https://good.example/,https://evil.example/", true),
            ("(https://Wiki.GOOD.example:8443/page) or https://good.example.", false),
            ("readme.md and/or ann@evil.example, or ://", false),
        ] {
            let others = find_in(text)
                .into_iter()
                .filter(|(_, domain)| !is_allowed(domain, &["good.example".to_owned()]));
            assert_eq!(others.count() > 0, has_other, "{text}");
        }
    }
}

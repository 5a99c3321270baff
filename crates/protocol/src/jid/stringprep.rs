//! Stringprep (RFC 3454) with two profiles: nodeprep (RFC 6122 appendix A) and SASLprep (RFC 4013).
//!
//! Unassigned code points are accepted. The tables date from Unicode 3.2 (2002), so rejecting them would rule out many
//! characters in use today. RFC 3454 §7 allows them in queries, and other servers accept them too.

use stringprep::tables;
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

use super::opaque_string::is_invisible;

/// Characters forbidden in a localpart (RFC 7622 §3.3.1).
pub(super) const LOCALPART_FORBIDDEN: &[char] = &['"', '&', '\'', '/', ':', '<', '>', '@'];

/// A stringprep profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// For localparts.
    Nodeprep,
    /// For passwords.
    Saslprep,
}

/// Maximum number of additional rounds for the output to reach a fixed point.
///
/// One round is not always enough: the 2002 tables do not case-fold newer characters, but normalization can turn those
/// into characters that do need folding.
const MAX_ROUNDS: usize = 4;

/// Applies `profile` to `text`. Returns `None` if the result is prohibited or does not converge.
pub(crate) fn prepare(profile: Profile, text: &str) -> Option<String> {
    let mut prepared = map_and_normalize(profile, text);
    for _ in 0..MAX_ROUNDS {
        let next = map_and_normalize(profile, &prepared);
        if next == prepared {
            return is_allowed(profile, &prepared).then_some(prepared);
        }
        prepared = next;
    }
    None
}

/// Performs one round of mapping (RFC 3454 §3) and normalization (§4).
fn map_and_normalize(profile: Profile, text: &str) -> String {
    let mapped = text.chars().map(|character| match profile {
        // RFC 4013 §2.1. U+200B is listed both as a space and as mapped to nothing. Like libidn, we treat it as a
        // space.
        Profile::Saslprep if tables::non_ascii_space_character(character) => ' ',
        _ => character,
    });
    let filtered = mapped.filter(|&character| !tables::commonly_mapped_to_nothing(character));
    match profile {
        Profile::Nodeprep => filtered.flat_map(tables::case_fold_for_nfkc).nfkc().collect(),
        Profile::Saslprep => filtered.nfkc().collect(),
    }
}

/// Returns whether `text` is free of prohibited characters and satisfies the bidi rule.
fn is_allowed(profile: Profile, text: &str) -> bool {
    !text.chars().any(|character| is_prohibited(profile, character)) && satisfies_bidi_rule(profile, text)
}

/// Returns whether `c` is prohibited in the output (RFC 3454 §5).
fn is_prohibited(profile: Profile, c: char) -> bool {
    let is_prohibited_by_profile = match profile {
        // The tables lack the invisible characters that were added after 2002.
        Profile::Nodeprep => tables::ascii_space_character(c) || LOCALPART_FORBIDDEN.contains(&c) || is_invisible(c),
        Profile::Saslprep => false,
    };
    is_prohibited_by_profile
        || tables::non_ascii_space_character(c)
        || tables::ascii_control_character(c)
        || tables::non_ascii_control_character(c)
        || tables::private_use(c)
        || tables::non_character_code_point(c)
        || tables::inappropriate_for_plain_text(c)
        || tables::inappropriate_for_canonical_representation(c)
        || tables::change_display_properties_or_deprecated(c)
        || tables::tagging_character(c)
}

/// Checks the bidi rule (RFC 3454 §6): a string containing right-to-left characters must start and end with one, and
/// must not contain left-to-right characters. A localpart may also end with a digit, as in RFC 8265 §3.3.
fn satisfies_bidi_rule(profile: Profile, text: &str) -> bool {
    if !text.chars().any(tables::bidi_r_or_al) {
        return true;
    }
    let is_valid_last = |last: char| match profile {
        Profile::Nodeprep => tables::bidi_r_or_al(last) || last.is_numeric(),
        Profile::Saslprep => tables::bidi_r_or_al(last),
    };
    let mut from_end = text.chars().rev();
    let last = match profile {
        // RFC 5893 §2: trailing combining marks are allowed.
        Profile::Nodeprep => from_end.find(|&character| !is_combining_mark(character)),
        Profile::Saslprep => from_end.next(),
    };
    !text.chars().any(tables::bidi_l)
        && text.chars().next().is_some_and(tables::bidi_r_or_al)
        && last.is_some_and(is_valid_last)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(profile: Profile, text: &str, expected: Option<&str>) {
        assert_eq!(prepare(profile, text).as_deref(), expected, "{profile:?} {text:?}");
    }

    #[test]
    fn nodeprep_folds_case_and_width() {
        check(Profile::Nodeprep, "JULIET", Some("juliet"));
        check(Profile::Nodeprep, "\u{ff2a}uliet", Some("juliet"));
        check(Profile::Nodeprep, "Stra\u{df}e", Some("strasse"));
        check(Profile::Nodeprep, "\u{c4}\u{308}", Some("\u{e4}\u{308}"));
        check(Profile::Nodeprep, "A\u{308}", Some("\u{e4}"));
        check(
            Profile::Nodeprep,
            "\u{39f}\u{394}\u{39f}\u{3a3}",
            Some("\u{3bf}\u{3b4}\u{3bf}\u{3c3}"),
        );
        check(
            Profile::Nodeprep,
            "\u{3bf}\u{3b4}\u{3bf}\u{3c2}",
            Some("\u{3bf}\u{3b4}\u{3bf}\u{3c3}"),
        );
        check(Profile::Nodeprep, "soft\u{ad}hyphen", Some("softhyphen"));
        check(Profile::Nodeprep, "\u{ad}", Some(""));
        check(Profile::Nodeprep, "\u{1f130}dmin", Some("admin"));
        check(Profile::Nodeprep, "\u{1f600}", Some("\u{1f600}"));
    }

    #[test]
    fn nodeprep_rejects_spaces_controls_and_separators() {
        for text in [
            "a b",
            "a\u{a0}b",
            "\u{ff20}",
            "a\u{ff0f}b",
            "\u{2100}",
            "a\0",
            "\u{7f}",
            "\u{e000}",
            "\u{fffd}",
            "a\u{2066}b",
            "\u{3164}",
            "admin\u{2800}",
            "admin\u{1d159}",
        ] {
            check(Profile::Nodeprep, text, None);
        }
    }

    #[test]
    fn saslprep_matches_rfc_4013_examples() {
        check(Profile::Saslprep, "I\u{ad}X", Some("IX"));
        check(Profile::Saslprep, "user", Some("user"));
        check(Profile::Saslprep, "USER", Some("USER"));
        check(Profile::Saslprep, "\u{aa}", Some("a"));
        check(Profile::Saslprep, "\u{2168}", Some("IX"));
        check(Profile::Saslprep, "\u{7}", None);
        check(Profile::Saslprep, "\u{627}\u{31}", None);
        check(Profile::Saslprep, "a\u{a0}\u{1680}b", Some("a  b"));
    }

    #[test]
    fn rejects_mixed_direction_text() {
        for profile in [Profile::Nodeprep, Profile::Saslprep] {
            check(profile, "\u{5d0}\u{5d1}", Some("\u{5d0}\u{5d1}"));
            check(profile, "\u{5d0}1\u{5d1}", Some("\u{5d0}1\u{5d1}"));
            for text in ["\u{5d0}a", "a\u{5d0}", "1\u{5d0}", "\u{627}a\u{628}"] {
                check(profile, text, None);
            }
        }
    }

    #[test]
    fn right_to_left_names_may_end_with_digits_and_marks() {
        for name in [
            "\u{5d3}\u{5d5}\u{5d3}85",
            "\u{645}\u{62d}\u{645}\u{62f}\u{669}",
            "\u{5d0}\u{5b8}",
        ] {
            check(Profile::Nodeprep, name, Some(name));
            check(Profile::Saslprep, name, None);
        }
        check(Profile::Nodeprep, "\u{5d0}-", None);
    }
}

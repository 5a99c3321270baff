#![allow(clippy::unwrap_used)]

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use proptest::prelude::*;

use super::*;

fn check(text: &str, expected: Result<&str, JidError>) {
    let actual = text.parse::<Jid>();
    assert_eq!(actual.as_ref().map(Jid::as_str), expected.as_ref().copied(), "{text:?}");
    let Ok(jid) = actual else { return };
    assert_eq!(
        jid.as_str().parse(),
        Ok(jid.clone()),
        "parsing {text:?} should be idempotent"
    );
    let parts = Jid::from_parts(jid.local(), jid.domain(), jid.resource());
    assert_eq!(
        parts.as_ref(),
        Ok(&jid),
        "{text:?} should equal the JID rebuilt from its parts"
    );
}

#[test]
fn jid_splits_into_three_parts() {
    for (text, local, domain, resource) in [
        ("example.org", None, "example.org", None),
        ("juliet@example.org", Some("juliet"), "example.org", None),
        (
            "juliet@example.org/balcony",
            Some("juliet"),
            "example.org",
            Some("balcony"),
        ),
        ("example.org/balcony", None, "example.org", Some("balcony")),
        ("example.org/a@b/c", None, "example.org", Some("a@b/c")),
        ("juliet@example.org//", Some("juliet"), "example.org", Some("/")),
        ("juliet@[::1]/x", Some("juliet"), "[::1]", Some("x")),
    ] {
        let jid: Jid = text.parse().unwrap();
        assert_eq!(
            (jid.local(), jid.domain(), jid.resource()),
            (local, domain, resource),
            "{text}"
        );
        assert_eq!(jid.bare_str(), text.split('/').next().unwrap());
        assert_eq!(jid.to_bare().as_str(), jid.bare_str());
        assert_eq!(jid.to_domain().as_str(), domain);
        assert_eq!(jid.is_bare(), resource.is_none());
        assert_eq!(
            jid.with_resource("new").unwrap().as_str(),
            format!("{}/new", jid.bare_str())
        );
    }
}

#[test]
fn parts_must_not_be_empty() {
    check("", Err(JidError::EmptyDomain));
    check("@example.org", Err(JidError::EmptyLocalpart));
    check("@", Err(JidError::EmptyLocalpart));
    check("juliet@", Err(JidError::EmptyDomain));
    check("juliet@/x", Err(JidError::EmptyDomain));
    check("/", Err(JidError::EmptyDomain));
    check("example.org/", Err(JidError::EmptyResource));
    check("juliet@.", Err(JidError::EmptyDomain));
    check("\u{ad}@example.org", Err(JidError::EmptyLocalpart));
    check("juliet@example.org/\u{ad}", Err(JidError::EmptyResource));
}

#[test]
fn parts_are_limited_to_1023_bytes_before_and_after_normalization() {
    let longest = "x".repeat(1023);
    let too_long = "x".repeat(1024);
    let domain = vec!["x".repeat(63); 16].join(".");
    assert_eq!(domain.len(), 1023);
    check(
        &format!("{longest}@{domain}/{longest}"),
        Ok(&format!("{longest}@{domain}/{longest}")),
    );
    check(&format!("{too_long}@example.org"), Err(JidError::TooLong));
    check(&format!("x{domain}"), Err(JidError::TooLong));
    check(&format!("example.org/{too_long}"), Err(JidError::TooLong));
    // This four-byte character normalizes to three characters.
    check(
        &format!("example.org/{}", "\u{1d160}".repeat(200)),
        Err(JidError::TooLong),
    );
}

#[test]
fn domain_labels_are_limited_to_63_ascii_bytes() {
    let label = |length: usize| "x".repeat(length);
    check(&format!("{}.example", label(63)), Ok(&format!("{}.example", label(63))));
    for domain in [
        label(64),
        format!("{}.example", label(64)),
        format!("a.{}.example", label(64)),
        format!("{}.b\u{fc}cher.example", label(64)),
    ] {
        check(&domain, Err(JidError::Domain));
    }
    // The A-label consists of `xn--`, the ASCII characters, a hyphen and three bytes that encode the umlaut.
    let umlaut = |length: usize| format!("{}\u{fc}.example", "x".repeat(length));
    check(&umlaut(55), Ok(&umlaut(55)));
    for length in [56, 62, 200] {
        check(&umlaut(length), Err(JidError::Domain));
    }
}

/// Checks the examples in RFC 7622 §3.5. The `jid` module docs explain the deviations.
#[test]
fn matches_rfc_7622_examples() {
    for text in [
        "juliet@example.com",
        "juliet@example.com/foo",
        "juliet@example.com/foo bar",
        "juliet@example.com/foo@bar",
        "foo\\20bar@example.com",
        "fussball@example.com",
        "\u{3c0}@example.com",
        "\u{3c3}@example.com/foo",
        "king@example.com/\u{265a}",
        "example.com",
        "example.com/foobar",
        "a.example.com/b@example.net",
    ] {
        check(text, Ok(text));
    }
    check("\u{3a3}@example.com/foo", Ok("\u{3c3}@example.com/foo"));
    check("fu\u{df}ball@example.com", Ok("fussball@example.com"));
    for (text, error) in [
        ("\"juliet\"@example.com", JidError::Localpart),
        ("foo bar@example.com", JidError::Localpart),
        ("@example.com/", JidError::EmptyLocalpart),
        ("juliet@", JidError::EmptyDomain),
        ("/foobar", JidError::EmptyDomain),
    ] {
        check(text, Err(error));
    }
}

#[test]
fn localparts_have_one_canonical_form() {
    check("JULIET@example.org", Ok("juliet@example.org"));
    check("\u{ff2a}\u{ff35}liet@example.org", Ok("juliet@example.org"));
    check("J\u{dc}RGEN@example.org", Ok("j\u{fc}rgen@example.org"));
    check("ju\u{308}rgen@example.org", Ok("j\u{fc}rgen@example.org"));
    check("stra\u{df}e@example.org", Ok("strasse@example.org"));
    check(
        "\u{3a3}\u{3af}\u{3c2}@example.org",
        Ok("\u{3c3}\u{3af}\u{3c3}@example.org"),
    );
    check("ju\u{ad}liet@example.org", Ok("juliet@example.org"));
    check("\u{5d0}\u{5d1}@example.org", Ok("\u{5d0}\u{5d1}@example.org"));
    check("\u{5d0}\u{5d1}85@example.org", Ok("\u{5d0}\u{5d1}85@example.org"));
    check("juliet\\40capulet@example.org", Ok("juliet\\40capulet@example.org"));
    check(
        "a!#$%()*+,-.;=?[]^_`{|}~@example.org",
        Ok("a!#$%()*+,-.;=?[]^_`{|}~@example.org"),
    );
    check("\u{1f600}@example.org", Ok("\u{1f600}@example.org"));
}

#[test]
fn localparts_reject_spaces_controls_and_separators() {
    for local in [
        "a b", "a\"b", "a&b", "a'b", "a:b", "a<b", "a>b", "a\0b", "a\nb", "a\u{7f}b",
    ] {
        check(&format!("{local}@example.org"), Err(JidError::Localpart));
    }
    for local in [
        "a\u{ff20}b",
        "a\u{ff0f}b",
        "a\u{2028}b",
        "a\u{200e}b",
        "a\u{e000}b",
        "\u{5d0}a",
        "\u{3000}",
    ] {
        check(&format!("{local}@example.org"), Err(JidError::Localpart));
    }
    check("a@b@example.org", Err(JidError::Domain));
}

#[test]
fn domains_have_one_canonical_form() {
    for text in [
        "b\u{fc}cher.example",
        "B\u{dc}CHER.example",
        "bu\u{308}cher.example",
        "xn--bcher-kva.example",
        "XN--BCHER-KVA.EXAMPLE",
        "b\u{fc}cher.example.",
        "b\u{fc}cher\u{3002}example",
        "b\u{fc}cher.example\u{ff61}",
        "b\u{fc}cher.\u{ff45}xample",
    ] {
        check(text, Ok("b\u{fc}cher.example"));
    }
    check("EXAMPLE.org.", Ok("example.org"));
    check("\u{ff45}\u{ff58}ample.org", Ok("example.org"));
    check("xn--example-.org", Err(JidError::Domain));
    check("my_server.internal", Ok("my_server.internal"));
    check("localhost", Ok("localhost"));
    check("192.0.2.1", Ok("192.0.2.1"));
    check("[2001:DB8:0:0::1]", Ok("[2001:db8::1]"));
    check("fa\u{df}.example", Ok("fa\u{df}.example"));
    check("xn--fa-hia.example", Ok("fa\u{df}.example"));
}

#[test]
fn domains_must_be_valid_hostnames() {
    for domain in [
        "..",
        "example..org",
        ".example.org",
        "example.org..",
        "-example.org",
        "example-.org",
        "exam ple.org",
        "example.org:5222",
        "example.org?",
        "exa%6dple.org",
        "\u{ff0f}example.org",
        "example\u{ff20}org",
        "example\u{a0}.org",
        "xn--.org",
        "xn--a.org",
        "xn--\u{fc}.org",
        "\u{202e}org",
        "\u{fffd}.org",
        "[::1",
        "[::1]x",
        "[192.0.2.1]",
        "[]",
        "::1",
        "\0",
    ] {
        check(domain, Err(JidError::Domain));
    }
}

#[test]
fn resources_keep_case_spaces_and_emoji() {
    check(
        "example.org/Anna \u{1f600}\u{1fae8}",
        Ok("example.org/Anna \u{1f600}\u{1fae8}"),
    );
    check("example.org/ a  b ", Ok("example.org/ a  b "));
    check("example.org/<&>'\"", Ok("example.org/<&>'\""));
    check("example.org/e\u{301}", Ok("example.org/\u{e9}"));
    check("example.org/JULIET", Ok("example.org/JULIET"));
    for name in [
        "\u{5e9}\u{5dc}\u{5d5}\u{5dd}",
        "name \u{5e9}\u{5dc}\u{5d5}\u{5dd}",
        "\u{5d0}a",
        "\u{627}1~x",
    ] {
        check(&format!("example.org/{name}"), Ok(&format!("example.org/{name}")));
    }
    for resource in [
        "\0",
        "a\tb",
        "\u{7f}",
        "\u{85}",
        "\u{202e}abc",
        "\u{fffe}",
        "\u{e001}",
        "\u{2067}abc",
    ] {
        check(&format!("example.org/{resource}"), Err(JidError::Resource));
    }
}

#[test]
fn map_keys_can_be_looked_up_by_str() {
    let jid: Jid = "Juliet@Example.org/Balcony".parse().unwrap();
    let map = HashMap::from([(jid.clone(), 1)]);
    assert_eq!(map.get("juliet@example.org/Balcony"), Some(&1));
    let hasher = RandomState::new();
    assert_eq!(hasher.hash_one(&jid), hasher.hash_one(jid.as_str()));
}

/// Generates strings from the full Unicode range, biased toward valid JIDs.
fn any_jid() -> impl Strategy<Value = String> {
    let part = prop_oneof![
        4 => "[a-zA-Z0-9._-]{1,12}",
        2 => "\\PC{1,8}",
        1 => any::<String>(),
        1 => "[\u{100}-\u{2ff}\u{370}-\u{5ff}\u{1e00}-\u{1fff}\u{fb00}-\u{feff}\u{1f100}-\u{1f1ff}]{1,6}",
    ];
    let parts = (
        proptest::option::of(part.clone()),
        part.clone(),
        proptest::option::of(part),
    );
    parts.prop_map(|(local, domain, resource)| {
        let local = local.map_or_default(|local| format!("{local}@"));
        let resource = resource.map_or_default(|resource| format!("/{resource}"));
        format!("{local}{domain}{resource}")
    })
}

#[test]
fn registrable_domain_strips_subdomains() {
    for (input, expected) in [
        ("a@example.org/b", "example.org"),
        ("a.b.c.EXAMPLE.org.", "example.org"),
        ("rooms.example.co.uk", "example.co.uk"),
        ("a.junk.example", "junk.example"),
        ("a.xn--bcher-kva.xn--55qx5d.cn", "bücher.公司.cn"),
        ("rooms.somebody.duckdns.org", "somebody.duckdns.org"),
        ("localhost", "localhost"),
        ("co.uk", "co.uk"),
        ("192.0.2.1", "192.0.2.1"),
        ("[::ffff:192.0.2.1]", "[::ffff:192.0.2.1]"),
    ] {
        let jid: Jid = input.parse().unwrap();
        assert_eq!(jid.registrable_domain(), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn jid_round_trips_through_display(text in any_jid()) {
        if let Ok(jid) = text.parse::<Jid>() {
            prop_assert_eq!(jid.to_string().parse(), Ok(jid.clone()));
            prop_assert_eq!(Jid::from_parts(jid.local(), jid.domain(), jid.resource()), Ok(jid.clone()));
            for part in [jid.local(), Some(jid.domain()), jid.resource()].into_iter().flatten() {
                prop_assert!((1..=PART_MAX_BYTES).contains(&part.len()));
            }
        }
    }

    #[test]
    fn every_character_is_rejected_or_stable_after_parsing(character in any::<char>()) {
        let text = character.to_string();
        for (local, domain, resource) in [(Some(&text), "d", None), (None, &*text, None), (None, "d", Some(&text))] {
            let jid = Jid::from_parts(local.map(String::as_str), domain, resource.map(String::as_str));
            if let Ok(jid) = jid {
                prop_assert_eq!(jid.as_str().parse(), Ok(jid.clone()));
            }
        }
    }
}

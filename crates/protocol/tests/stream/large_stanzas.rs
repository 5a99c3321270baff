//! Tests that a stanza exceeding a limit is rejected and skipped without closing the stream.

use proptest::prelude::*;
use protocol::{
    Condition, Stanza, StreamCondition, ns,
    stream::{Frame, Limits, Tokenizer, document, is_too_complex},
};

use super::{OPEN, generator, oracle, read};

/// Limits stanzas to 100 bytes, and skips up to 1,000 bytes of an oversized one.
const LIMITS: Limits = Limits {
    stanza_bytes: 100,
    skipped_bytes: 1000,
    ..Limits::client()
};

/// Tokenizes a stream, applying `limits` only after the stream header.
fn read_stanzas(bytes: &[u8], chunk: usize, limits: Limits) -> (Vec<Frame>, Option<StreamCondition>) {
    let mut tokenizer = Tokenizer::new(ns::CLIENT, Limits::client());
    let mut frames = Vec::new();
    for mut input in bytes.chunks(chunk.max(1)) {
        loop {
            match tokenizer.next(&mut input) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error.condition)),
            }
            tokenizer.set_limits(limits);
        }
    }
    (frames, None)
}

/// Formats a frame for comparison. Stanzas are reduced to their header, which is all that a rejected stanza retains.
fn header(frame: &Frame) -> String {
    match frame {
        Frame::Stanza(stanza) => {
            let mut stanza = stanza.clone();
            stanza.children.clear();
            stanza.to_xml()
        }
        Frame::Malformed(malformed) => malformed.stanza.to_xml(),
        other => format!("{other:?}"),
    }
}

fn is_rejected(frame: &Frame) -> bool {
    matches!(frame, Frame::Malformed(malformed) if malformed.error.condition == Condition::PolicyViolation)
}

#[test]
fn oversized_stanza_is_rejected_and_stream_continues() {
    let text = "x".repeat(200);
    for inside in [
        format!("<body>{text}</body>"),
        format!("<body>{text}<b/>{text}</body><c/>"),
        format!("<message><message>{text}</message></message>"),
        format!("<a b='{text}>'/><a b=\"</message>\"/>"),
        format!("<a b='/'>{text}</a>"),
        format!("<{text}/>"),
        format!("<body><![CDATA[{text}</message>]]]]><![CDATA[>]]></body>"),
        "<a/>".repeat(40),
        "</a  >".repeat(10).replace("</a", "<a></a"),
        format!("{text}<body/>"),
        // Skipped content is not validated, so it need not be well-formed.
        format!("<body>{text}&nothing;\u{1}</body>"),
    ] {
        let stanzas = format!("<message id='1' to='romeo@example.org'>{inside}</message> <presence/>");
        for chunk in [1, 7, 1000] {
            let (frames, error) = read_stanzas([OPEN, &stanzas].concat().as_bytes(), chunk, LIMITS);
            let headers: Vec<String> = frames[1..].iter().map(header).collect();
            assert_eq!(error, None, "{inside} in chunks of {chunk}");
            assert_eq!(
                headers,
                ["<message to='romeo@example.org' id='1'/>", "<presence/>"],
                "{inside} in chunks of {chunk}"
            );
            assert!(is_rejected(&frames[1]), "{inside} in chunks of {chunk}");
        }
    }
}

#[test]
fn stanza_with_too_many_elements_is_rejected() {
    let limits = Limits {
        nodes: 4,
        skipped_bytes: 1000,
        ..Limits::client()
    };
    for (inside, expected) in [
        ("<a/><b/><c/>", false),
        ("<a/><b/><c/>text", true),
        ("<a/><b/><c/><d/>", true),
        ("<a><b><c><d><e/></d></c></b></a>", true),
    ] {
        let stanzas = format!("{OPEN}<message>{inside}</message><presence/>");
        for chunk in [1, 1000] {
            let (frames, error) = read_stanzas(stanzas.as_bytes(), chunk, limits);
            assert_eq!((frames.len(), error), (3, None), "{inside}");
            assert_eq!(is_rejected(&frames[1]), expected, "{inside}");
        }
    }
}

#[test]
fn tokenizer_is_partial_while_skipping() {
    let mut tokenizer = Tokenizer::new(ns::CLIENT, Limits::client());
    let mut next = |bytes: &str| {
        let mut input = bytes.as_bytes();
        let frame = tokenizer.next(&mut input).unwrap();
        tokenizer.set_limits(LIMITS);
        (frame, tokenizer.is_partial())
    };
    assert!(next(OPEN).0.is_some());
    let (frame, is_partial) = next(&format!("<message><body>{}", "x".repeat(200)));
    assert!(
        frame.as_ref().is_some_and(is_rejected),
        "rejection should be reported before the stanza ends"
    );
    assert!(is_partial);
    assert!(matches!(next("more</body></messag"), (None, true)));
    assert!(matches!(next("e>"), (None, false)));
    assert!(matches!(next("<presence/>"), (Some(Frame::Stanza(_)), false)));
}

#[test]
fn stream_fails_if_element_cannot_be_skipped() {
    let text = "x".repeat(200);
    for (inside, condition) in [
        // An element cannot be identified without its complete start tag.
        (format!("<message id='{text}'/>"), StreamCondition::PolicyViolation),
        (format!("<a xmlns='u'>{text}</a>"), StreamCondition::PolicyViolation),
        (
            format!("<message>{}</message>", "x".repeat(2000)),
            StreamCondition::PolicyViolation,
        ),
        (
            format!("<message>{}", "<a>".repeat(2000)),
            StreamCondition::PolicyViolation,
        ),
        (
            format!("<message>{text}<!-- --></message>"),
            StreamCondition::RestrictedXml,
        ),
        (
            format!("<message>{text}<?a?></message>"),
            StreamCondition::RestrictedXml,
        ),
    ] {
        for chunk in [1, 7, 10_000] {
            let (_, error) = read_stanzas([OPEN, &inside].concat().as_bytes(), chunk, LIMITS);
            assert_eq!(error, Some(condition), "{inside} in chunks of {chunk}");
        }
    }
    // With skipping disabled, as it is before authentication, the first oversized stanza closes the stream.
    let strict = Limits {
        skipped_bytes: 0,
        ..LIMITS
    };
    let (frames, error) = read_stanzas(format!("{OPEN}<message>{text}").as_bytes(), 1000, strict);
    assert_eq!((frames.len(), error), (1, Some(StreamCondition::PolicyViolation)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// Skipping an oversized stanza must stop exactly where a full parse would.
    #[test]
    fn skipping_does_not_affect_later_frames(stream in generator::stream(), stanza_bytes in 1..200_usize) {
        oracle::check(stream.as_bytes());
        let (whole, whole_error) = read_stanzas(stream.as_bytes(), stream.len(), Limits::client());
        let limits = Limits { stanza_bytes, skipped_bytes: 1 << 20, ..Limits::client() };
        let (frames, error) = read_stanzas(stream.as_bytes(), stream.len(), limits);
        for (frame, expected) in frames.iter().zip(&whole) {
            if is_rejected(frame) {
                prop_assert_eq!(header(frame), header(expected));
            } else {
                prop_assert_eq!(format!("{frame:?}"), format!("{expected:?}"));
            }
        }
        // Errors inside a skipped stanza go undetected.
        match (whole_error, error) {
            (None, None) => prop_assert_eq!(frames.len(), whole.len()),
            (None, Some(condition)) => prop_assert_eq!(condition, StreamCondition::PolicyViolation),
            (Some(_), _) => {}
        }
    }
}

#[test]
fn advertised_limit_is_exact() {
    let limits = Limits {
        skipped_bytes: 1 << 24,
        ..Limits::client()
    };
    for excess in [0, 1] {
        let text = "x".repeat(limits.stanza_bytes + excess - "<message><body></body></message>".len());
        let stanza = format!("{OPEN}<message><body>{text}</body></message><presence/>");
        let outcome = read(stanza.as_bytes(), 1000, limits);
        assert_eq!((outcome.error, outcome.frames.len()), (None, 3));
        assert_eq!(outcome.frames[1].starts_with("policy-violation"), excess > 0);
    }
}

/// A stanza within the size limit can take far more space in memory than on the wire.
#[test]
fn excessive_expansion_is_rejected_and_stream_continues() {
    let children = |namespace: usize| format!("<x xmlns='{}'>{}</x>", "n".repeat(namespace), "<a/>".repeat(8000));
    for (inside, is_too_large) in [
        (format!("<body><![CDATA[{}]]></body>", "&".repeat(100_000)), true),
        (format!("<x a=\"{}\"/>", "'".repeat(100_000)), true),
        (children(1000), true),
        (children(80), false),
        (format!("<body>{}</body>", "Good night >".repeat(20_000)), false),
    ] {
        let stream = format!("{OPEN}<message id='1'>{inside}</message><message id='2'/>");
        let (frames, error) = read_stanzas(stream.as_bytes(), 4096, Limits::client());
        let rejected: Vec<bool> = frames[1..].iter().map(is_rejected).collect();
        assert_eq!(
            (rejected, error),
            (vec![is_too_large, false], None),
            "{}",
            &inside[..20]
        );
    }
}

/// Repeats `pattern` for each of `numbers`, substituting the number for `#`.
fn numbered(numbers: std::ops::Range<usize>, pattern: &str) -> String {
    numbers.map(|at| pattern.replace('#', &at.to_string())).collect()
}

fn nested(tag: &str, depth: usize) -> String {
    format!("<a{tag}>").repeat(depth) + &"</a>".repeat(depth)
}

/// Returns payloads that are within the limits as received but exceed one when re-serialized.
fn growing_payloads() -> [String; 5] {
    let declare = |numbers| numbered(numbers, " xmlns:p#='u:#'");
    let using = |count| numbered(0..count, " p#:k=''");
    let within = |inside: String| format!("<x{}><y{}>{inside}</y></x>", declare(0..20), declare(20..40));
    [
        within(format!("<a{}/>", using(40))),
        within(format!("<a{}{}/>", using(20), numbered(0..100, " k#=''"))),
        within(format!("<p0:a{}/>", numbered(0..128, " k#=''"))),
        within(format!("<a xmlns:q='q'{} q:{}=''/>", using(23), "n".repeat(1022))),
        within(nested(&using(30), 9)),
    ]
}

#[test]
fn limit_violations_before_or_after_rewriting_are_recoverable() {
    let limits = Limits {
        skipped_bytes: 1 << 20,
        ..Limits::server()
    };
    let attributes = numbered(0..129, " k#='/>'");
    let declarations = numbered(0..33, " xmlns:p#='u'");
    let payloads = [
        nested("", 64),
        format!("<a{attributes}/>"),
        format!("<a{declarations}><b/></a>"),
        nested(&numbered(0..32, " xmlns:p#='u'"), 9),
        format!("<{}/>", "n".repeat(1025)),
        format!("<a xmlns='{}'/>", "n".repeat(1025)),
        format!("<a xmlns:p='{}'>{}</a>", "n".repeat(1000), "<p:b/>".repeat(600)),
    ];
    let head = "xmlns='jabber:client' to='romeo@example.org' id='1'";
    let mut stanzas = vec![
        format!("<message{attributes} {head}/>"),
        format!("<message{declarations} {head}><body>a</body></message>"),
    ];
    let payloads = payloads.into_iter().chain(growing_payloads());
    stanzas.extend(payloads.map(|inside| format!("<message {head}>{inside}<body>a</body></message>")));
    for stanza in stanzas {
        for chunk in [1, 100_000] {
            let (frames, error) = read_stanzas(format!("{OPEN}{stanza}<presence/>").as_bytes(), chunk, limits);
            let headers: Vec<String> = frames[1..].iter().map(header).collect();
            assert_eq!(error, None, "{stanza}");
            assert_eq!(headers, ["<message to='romeo@example.org' id='1'/>", "<presence/>"]);
            assert!(is_rejected(&frames[1]), "{stanza}");
        }
        assert!(is_rejected(&document(stanza.as_bytes(), ns::CLIENT, limits).unwrap()));
        assert!(document(stanza.as_bytes(), ns::CLIENT, Limits::server()).is_err());
    }
}

/// Earlier versions accepted and stored such stanzas.
#[test]
fn stored_stanza_over_limit_parses_but_is_too_complex() {
    let stored = |inside: &str| Stanza::parse(format!("<message>{inside}</message>").as_bytes()).unwrap();
    for inside in growing_payloads().into_iter().chain([nested("", 64)]) {
        let stanza = stored(&stored(&inside).to_xml());
        assert_eq!(stanza.to_element().elements().count(), 1);
        assert!(is_too_complex(&stanza), "{inside}");
    }
    assert!(!is_too_complex(&stored(&nested("", 63))));
    assert!(!is_too_complex(&stored(&"<item jid='a@example.org'/>".repeat(30_000))));
}

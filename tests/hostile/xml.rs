//! Items 1 to 48: malformed, restricted and oversized XML.
//!
//! The tokenizer's own tests cover the byte-level details. These check the effect on the connection as a whole.

use protocol::ns;
use testkit::wire::header;

use crate::fixture::{Expect::*, Fixture, Phase::*, Row, Transport, on_every_transport, row};

on_every_transport!(
    restricted,
    encodings,
    characters,
    sizes,
    namespaces,
    structure,
    normalization,
    other_protocols
);

const RESTRICTED: &[&str] = &["restricted-xml"];
const MALFORMED: &[&str] = &["not-well-formed"];
const POLICY: &[&str] = &["policy-violation"];
const PREFIX: &[&str] = &["bad-namespace-prefix", "not-well-formed"];

/// Returns rows that expect the same stream error before authentication and on a bound stream.
fn both(item: u32, send: impl AsRef<[u8]>, allowed: &'static [&'static str]) -> [Row; 2] {
    [Open, Bound].map(|phase| row(item, phase, &send, StreamError(allowed)))
}

/// Returns rows for an oversized stanza, which causes a stream error before authentication and a stanza error once
/// bound.
fn too_large(item: u32, children: &str) -> [Row; 2] {
    let send = message(children);
    [
        row(item, Open, &send, StreamError(POLICY)),
        row(item, Bound, &send, StanzaError(POLICY)),
    ]
}

/// Builds a message to the victim.
fn message(children: &str) -> String {
    format!("<message to='{{victim}}' type='chat'>{children}</message>")
}

/// Returns a row in which a message containing `sent` is delivered containing `expected`.
fn delivers(item: u32, sent: &str, expected: &str) -> Row {
    row(item, Bound, message(sent), Delivers(expected.to_owned()))
}

fn restricted() -> Vec<Row> {
    let host = header("hearth.test");
    let bomb: String = (0..20)
        .map(|at| format!("<!ENTITY a{} '&a{at};&a{at};'>", at + 1))
        .collect();
    let bomb = format!("<!DOCTYPE lolz [<!ENTITY a0 'ha'>{bomb}]>");
    let mut rows = vec![
        row(
            1,
            Connected,
            format!("<!DOCTYPE stream>{host}"),
            StreamError(RESTRICTED),
        ),
        row(
            2,
            Connected,
            format!("{bomb}{host}{}", message("<body>&a20;</body>")),
            StreamError(RESTRICTED),
        ),
        row(3, Connected, host.replace("to='", "to='&b;"), StreamError(RESTRICTED)),
        row(7, Connected, format!("<!-- hi -->{host}"), StreamError(RESTRICTED)),
        row(
            8,
            Connected,
            format!("<?xml-stylesheet href='x'?>{host}"),
            StreamError(RESTRICTED),
        ),
        row(
            9,
            Connected,
            format!("<?xml version='1.0'?>{host}"),
            StreamError(&["restricted-xml", "not-well-formed"]),
        ),
    ];
    for (item, xml) in [
        (1, "<!DOCTYPE stream>"),
        (1, "<message><!DOCTYPE x></message>"),
        (2, bomb.as_str()),
        (3, "<message to='{victim}' id='&b;'/>"),
        (4, "<!DOCTYPE x SYSTEM 'file:///etc/passwd'>"),
        (4, "<!DOCTYPE x [<!ENTITY e SYSTEM 'http://127.0.0.1/'>]>"),
        (5, "<!DOCTYPE x [<!ENTITY % p 'x'> %p;]>"),
        (6, "<message to='{victim}'><body>&foo;</body></message>"),
        (7, "<!-- hi -->"),
        (7, "<message to='{victim}'><body>a<!-- b --></body></message>"),
        (8, "<?php echo 1 ?>"),
        (8, "<message to='{victim}'><?x y?></message>"),
        (9, "<?xml version='1.0'?>"),
    ] {
        rows.extend(both(item, xml, &["restricted-xml", "not-well-formed"]));
    }
    rows
}

fn encodings() -> Vec<Row> {
    let host = header("hearth.test");
    let bare = host.replace("<?xml version='1.0'?>", "");
    let wide = |bytes: fn(u16) -> [u8; 2]| bare.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    let encoding = StreamError(&["unsupported-encoding"]);
    vec![
        row(
            10,
            Connected,
            format!("<?xml version='1.1'?>{bare}"),
            StreamError(&["not-well-formed", "bad-format"]),
        ),
        row(
            11,
            Connected,
            format!("<?xml version='1.0' encoding='ISO-8859-1'?>{bare}"),
            encoding.clone(),
        ),
        row(11, Connected, wide(u16::to_le_bytes), encoding.clone()),
        row(11, Connected, wide(u16::to_be_bytes), encoding),
        row(12, Connected, format!("\u{feff}{host}"), StaysOpen).only(&[Transport::Plain, Transport::DirectTls]),
        row(12, SaslDone, format!("\u{feff}{host}"), StreamError(MALFORMED)),
        row(12, Connected, format!("\u{feff}\u{feff}{host}"), StreamError(MALFORMED)),
        row(
            17,
            Bound,
            message("<body>\u{1f600}\u{e9}</body>"),
            Delivers("<body>\u{1f600}\u{e9}</body>".into()),
        )
        .in_chunks(3),
        row(
            18,
            Bound,
            message("<body>slow \u{1f600}</body>"),
            Delivers("<body>slow \u{1f600}</body>".into()),
        )
        .in_chunks(1),
        row(18, Connected, host, StaysOpen).in_chunks(1),
    ]
}

fn characters() -> Vec<Row> {
    let mut rows = Vec::new();
    for (item, bytes) in [
        (13, &b"\xc0\x80"[..]),
        (13, b"\xe0\x80\xbc"),
        (14, b"\xc3"),
        (14, b"\xe2\x82"),
        (14, b"\xf0\x9f\x98"),
        (15, b"\xed\xa0\x80"),
        (15, b"\xf4\x90\x80\x80"),
        (16, b"\0"),
        (16, b"\x01"),
        (16, b"&#0;"),
        (16, b"&#x1;"),
        (16, b"&#xD800;"),
        (16, b"\xef\xbf\xbe"),
    ] {
        let text = [&b"<message to='{victim}'><body>"[..], bytes, b"</body></message>"].concat();
        let attribute = [&b"<message to='{victim}' id='"[..], bytes, b"'/>"].concat();
        rows.extend(both(item, text, MALFORMED));
        rows.push(row(item, Bound, attribute, StreamError(MALFORMED)));
    }
    rows
}

fn sizes() -> Vec<Row> {
    let nested = |depth: usize| ["<a>".repeat(depth), "</a>".repeat(depth)].concat();
    let attributes = |count: usize| (0..count).map(|at| format!(" a{at}='x'")).collect::<String>();
    let declared = |count: usize| (0..count).map(|at| format!(" xmlns:a{at}='u'")).collect::<String>();
    let mut rows = Vec::new();
    for depth in [64, 10_000] {
        rows.extend(too_large(19, &nested(depth)));
    }
    let endless = format!("<message to='{{victim}}'>{}", "<a>".repeat(300_000));
    rows.push(row(19, Open, endless, StreamError(POLICY)));
    let long = "x".repeat(300_000);
    rows.extend(both(20, format!("<message to='{{victim}}' id='{long}'/>"), POLICY));
    rows.extend(too_large(21, &format!("<a{}/>", attributes(1000))));
    rows.extend(too_large(22, &format!("<a{}/>", declared(1000))));
    rows.extend(too_large(21, &format!("<a{}/>", attributes(30_000))));
    rows.extend(too_large(22, &format!("<a{}/>", declared(20_000))));
    rows.extend(too_large(23, &format!("<{long}/>")));
    rows.extend(too_large(24, &format!("<body>{long}</body>")));
    rows.extend(too_large(25, &"<a/>".repeat(16_384)));
    rows.push(row(
        41,
        Connected,
        header("hearth.test").replace(" to", &" ".repeat(9_000)),
        StreamError(POLICY),
    ));
    rows.push(row(41, Connected, " ".repeat(9_000), StreamError(POLICY)));
    rows.push(row(41, Open, " ".repeat(65 * 8 * 1024), StreamError(POLICY)));
    rows.extend(too_large(48, &format!("<{}/>", "n".repeat(1025))));
    rows.extend(too_large(48, &format!("<a {}=''/>", "n".repeat(1025))));
    rows
}

fn namespaces() -> Vec<Row> {
    let host = header("hearth.test");
    let wrong = StreamError(&["invalid-namespace"]);
    let mut rows = vec![
        row(
            31,
            Connected,
            host.replace("http://etherx.jabber.org/streams", "urn:x"),
            wrong.clone(),
        ),
        row(32, Connected, host.replace("jabber:client", "jabber:server"), wrong),
        row(
            30,
            Bound,
            "<message xmlns='jabber:client&#10;x' to='{victim}'/>",
            StreamError(&["unsupported-stanza-type"]),
        ),
        row(
            30,
            Bound,
            "<message xmlns='jabber:client:x' to='{victim}'/>",
            StreamError(&["unsupported-stanza-type"]),
        ),
        delivers(33, "<a xmlns=''><b/></a>", "<a xmlns=''><b/></a>"),
        row(
            34,
            Bound,
            "<c:message xmlns:c='jabber:client' to='{victim}' type='chat'><c:body>hi</c:body><x xmlns='u'/></c:message>",
            Delivers("<body>hi</body><x xmlns='u'/>".into()),
        ),
    ];
    for (item, xml, allowed) in [
        (26, "<message to='{victim}' id='1' id='1'/>", MALFORMED),
        (
            27,
            "<message to='{victim}'><x xmlns:a='u' xmlns:b='u' a:y='' b:y=''/></message>",
            MALFORMED,
        ),
        (28, "<a:message to='{victim}'/>", PREFIX),
        (28, "<message to='{victim}' a:b='c'/>", PREFIX),
        (29, "<message to='{victim}' xmlns:xml='urn:x'/>", PREFIX),
        (29, "<message to='{victim}' xmlns:xmlns='urn:x'/>", PREFIX),
        (29, "<message to='{victim}' xmlns:stream='urn:x'/>", PREFIX),
    ] {
        rows.extend(both(item, xml, allowed));
    }
    rows
}

fn structure() -> Vec<Row> {
    let mut rows = Vec::new();
    for (item, xml, allowed) in [
        (35, "<message to='{victim}'></presence>", MALFORMED),
        (35, "<message to='{victim}'><a><b></a></b></message>", MALFORMED),
        (36, "</x>", &["not-well-formed", "bad-format"][..]),
        (37, "<message to='{victim}'><body>]]></body></message>", MALFORMED),
        (37, "<message to='{victim}' id='<'/>", MALFORMED),
        (40, "hello<presence/>", &["bad-format", "not-well-formed"]),
        (40, "&#32;", &["bad-format", "not-well-formed"]),
        (
            42,
            "<message to='{victim}'><body><stream:stream/></body></message>",
            &["bad-format"],
        ),
        (
            42,
            "<message to='{victim}'><stream:features/></message>",
            &["bad-format"],
        ),
        (
            42,
            "<message to='{victim}'><x xmlns:s='http://etherx.jabber.org/streams'><s:error/></x></message>",
            &["bad-format"],
        ),
    ] {
        rows.extend(both(item, xml, allowed));
    }
    rows
}

fn normalization() -> Vec<Row> {
    let long = "n".repeat(1024);
    vec![
        delivers(
            38,
            "<body><![CDATA[<b>&amp;]]>!</body>",
            "<body>&lt;b>&amp;amp;!</body>",
        ),
        delivers(39, "<a b='1\r\n2\r3\n4\t5'>\r\n6\r7</a>", "<a b='1 2 3 4 5'>\n6\n7</a>"),
        delivers(
            48,
            "<\u{e9}.\u{b7}-1 \u{65e5}='\u{672c}'/>",
            "<\u{e9}.\u{b7}-1 \u{65e5}='\u{672c}'/>",
        ),
        delivers(48, &format!("<{long} {long}=''/>"), &format!("<{long} {long}=''/>")),
        row(41, Bound, " \n".repeat(50_000), NoReply),
    ]
}

fn other_protocols() -> Vec<Row> {
    let http = "GET / HTTP/1.1\r\nHost: hearth.test\r\n\r\n";
    let hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    let mut rows = vec![
        row(43, Connected, http, StreamError(MALFORMED)),
        row(43, Connected, hello, StreamError(MALFORMED)),
        row(43, Connected, "SSH-2.0-OpenSSH_9.2\r\n", StreamError(MALFORMED)),
    ];
    let mut seed: u64 = 0x9e37_79b9_7f4a_7c15;
    for _ in 0..40 {
        let noise: Vec<u8> = std::iter::repeat_with(|| random(&mut seed)).take(200).collect();
        // Start with a non-whitespace byte so that every row is rejected.
        let noise = [&b"\xff"[..], &noise].concat();
        rows.push(row(
            44,
            Connected,
            &noise,
            StreamError(&["not-well-formed", "unsupported-encoding"]),
        ));
        rows.push(row(44, Bound, &noise, StreamError(&["not-well-formed", "bad-format"])));
    }
    rows
}

fn random(seed: &mut u64) -> u8 {
    *seed ^= *seed << 13;
    *seed ^= *seed >> 7;
    *seed ^= *seed << 17;
    seed.to_le_bytes()[3]
}

/// Items 46 and 47: incomplete stanzas and logins time out.
#[tokio::test]
async fn slow_clients_time_out() {
    let short_timeouts = |setup: &mut testkit::server::Setup| {
        setup.c2s.negotiation_secs = 5;
        setup.c2s.stanza_timeout_secs = 1;
    };
    for transport in Transport::ALL {
        let mut fixture = Fixture::start_with(*transport, short_timeouts).await;
        let mut bound = fixture.attacker_in(Bound).await;
        bound.send(b"<message to='{victim}'><body>", 0).await;
        bound
            .expects(&StreamError(&["connection-timeout"]), "item 46, bound")
            .await;

        let mut slow = Vec::new();
        for number in 0..50 {
            let mut wire = fixture.connect().await;
            wire.send(&header("hearth.test")[..number + 1]).await;
            slow.push(crate::fixture::Attacker::new(wire, &fixture.mallory, 0));
        }
        let mut midway = fixture.attacker_in(Open).await;
        midway.send(format!("<auth xmlns='{}'", ns::SASL).as_bytes(), 0).await;
        fixture.expect_chat_works("item 47").await;
        midway
            .expects(&StreamError(&["connection-timeout"]), "item 46, before authentication")
            .await;
        for mut wire in slow {
            wire.expects(&Disconnected, "item 47").await;
        }
        fixture.expect_chat_works("item 47, after").await;
        fixture.expect_clean().await;
    }
}

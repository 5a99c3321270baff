//! SASL exchanges with a valid first message.

use protocol::{
    Element, Jid, ns,
    sasl::{
        payload::{decode, encode},
        scram::{Client as Scram, Hash},
    },
};
use testkit::{
    client::Connect,
    server::{PASSWORD, Setup},
};

use super::auth;
use crate::fixture::{Expect::*, Fixture, Phase::*, Transport, authenticate};

/// Corrupts a SCRAM client-final message, given the server's challenge and the valid message.
type Mutation = fn(&str, &str) -> String;

/// Changes one character of the proof.
fn corrupt_proof(_: &str, valid: &str) -> String {
    let (before, proof) = valid.rsplit_once("p=").unwrap();
    let first = if proof.starts_with('A') { "B" } else { "A" };
    format!("{before}p={first}{}", &proof[1..])
}

/// Items 87 to 92: exchanges with a single fault in the client-final message.
#[tokio::test]
async fn corrupt_scram_final_message_is_rejected() {
    let rows: [(u32, Mutation); 9] = [
        (87, |_, valid| valid.replacen("r=", "r=x", 1)),
        (87, |_, valid| valid.replacen(",p=", "x,p=", 1)),
        (91, |_, valid| valid.replacen("c=biws", "c=eSws", 1)),
        (91, |_, valid| valid.replacen("c=biws", "c=", 1)),
        (92, corrupt_proof),
        (92, |_, valid| valid[..valid.len() - 4].to_owned()),
        (92, |_, valid| format!("{valid}AAAA")),
        (92, |_, valid| valid.rsplit_once(",p=").unwrap().0.to_owned()),
        (94, |_, valid| valid.replacen(",p=", ",m=x,p=", 1)),
    ];
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        for (index, (item, mutate)) in rows.iter().enumerate() {
            let title = format!("item {item}, row {index}, over {transport:?}");
            let mut attacker = fixture.attacker_in(Open).await;
            let scram = Scram::new(Hash::Sha256, fixture.mallory.local().unwrap(), "rOprNGfwEbeRWgbNEkqO");
            attacker
                .send(
                    auth("SCRAM-SHA-256", &encode(scram.first_message().as_bytes())).as_bytes(),
                    0,
                )
                .await;
            let challenge = decode_challenge(&attacker.wire.element().await);
            let (valid, _) = scram.respond(&challenge, PASSWORD).unwrap();
            let changed = encode(mutate(&challenge, &valid).as_bytes());
            assert_ne!(changed, encode(valid.as_bytes()), "{title}");
            let response = format!("<response xmlns='{}'>{changed}</response>", ns::SASL);
            attacker.send(response.as_bytes(), 0).await;
            attacker
                .expects(&Failure(&["not-authorized", "malformed-request"]), &title)
                .await;
        }
        fixture.expect_chat_works("items 87 to 94").await;
        fixture.expect_clean().await;
    }
}

/// Item 79: after an abort, the client may start a new exchange but cannot continue the old one.
#[tokio::test]
async fn exchange_can_be_aborted() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mut attacker = fixture.attacker_in(Open).await;
        let scram = Scram::new(Hash::Sha256, fixture.mallory.local().unwrap(), "rOprNGfwEbeRWgbNEkqO");
        attacker
            .send(
                auth("SCRAM-SHA-256", &encode(scram.first_message().as_bytes())).as_bytes(),
                0,
            )
            .await;
        let challenge = decode_challenge(&attacker.wire.element().await);
        let (response, _) = scram.respond(&challenge, PASSWORD).unwrap();
        attacker
            .send(format!("<abort xmlns='{}'/>", ns::SASL).as_bytes(), 0)
            .await;
        assert!(
            attacker.wire.element().await.find("aborted", ns::SASL).is_some(),
            "item 79"
        );
        let response = format!(
            "<response xmlns='{}'>{}</response>",
            ns::SASL,
            encode(response.as_bytes())
        );
        attacker.send(response.as_bytes(), 0).await;
        attacker.expects(&Failure(&["malformed-request"]), "item 79").await;
        drop(attacker);
        fixture.expect_clean().await;
    }
}

/// Items 88 and 93: every challenge has a fresh nonce. Unknown accounts get a stable salt, so their challenges are
/// indistinguishable from those of real accounts.
#[tokio::test]
async fn challenges_do_not_reveal_account_existence() {
    for transport in Transport::ALL {
        let mut fixture = Fixture::start(*transport).await;
        let mallory = fixture.mallory.local().unwrap().to_owned();
        let mut seen = Vec::new();
        for name in ["nobody", "nobody", &mallory, &mallory] {
            let mut attacker = fixture.attacker_in(Open).await;
            let first = format!("n,,n={name},r=rOprNGfwEbeRWgbNEkqO");
            attacker
                .send(auth("SCRAM-SHA-256", &encode(first.as_bytes())).as_bytes(), 0)
                .await;
            let challenge = decode_challenge(&attacker.wire.element().await);
            let (nonce, params) = challenge.split_once(',').unwrap();
            seen.push((nonce.to_owned(), params.to_owned()));
            // Replay a client-final message with the first exchange's nonce.
            let last = format!("c=biws,{},p={}", seen[0].0, encode(&[7; 32]));
            let response = format!("<response xmlns='{}'>{}</response>", ns::SASL, encode(last.as_bytes()));
            attacker.send(response.as_bytes(), 0).await;
            attacker.expects(&Failure(&["not-authorized"]), "items 88 and 93").await;
        }
        for pair in [[0, 1], [2, 3]] {
            let [one, other] = pair.map(|at| &seen[at]);
            assert_ne!(one.0, other.0, "item 88: nonce was reused");
            assert_eq!(one.1, other.1, "item 93: salt and iteration count must be stable");
        }
        let shape = |params: &str| {
            let (salt, count) = params.split_once(',').unwrap();
            (salt.len(), count.to_owned())
        };
        assert_eq!(shape(&seen[0].1), shape(&seen[2].1), "item 93");
        fixture.expect_clean().await;
    }
}

/// Item 83: a user can only authorize as themselves.
#[tokio::test]
async fn foreign_authzid_is_rejected() {
    for transport in Transport::ENCRYPTED {
        let mut fixture = Fixture::start(*transport).await;
        let mallory = fixture.mallory.clone();
        let victim = fixture.victim().to_bare();
        let local = mallory.local().unwrap();
        for authzid in [
            victim.as_str(),
            "admin@hearth.test",
            &format!("{local}@other.test"),
            "hearth.test",
            "@",
            victim.local().unwrap(),
        ] {
            let mut attacker = fixture.attacker_in(Open).await;
            let message = format!("{authzid}\0{local}\0{PASSWORD}");
            attacker
                .send(auth("PLAIN", &encode(message.as_bytes())).as_bytes(), 0)
                .await;
            attacker
                .expects(
                    &Failure(&["invalid-authzid", "malformed-request"]),
                    &format!("item 83: {authzid}"),
                )
                .await;
        }
        for authzid in [mallory.as_str(), &mallory.as_str().to_uppercase(), local] {
            let mut attacker = fixture.attacker_in(Open).await;
            let message = format!("{authzid}\0{local}\0{PASSWORD}");
            attacker
                .send(auth("PLAIN", &encode(message.as_bytes())).as_bytes(), 0)
                .await;
            assert!(
                attacker.wire.element().await.is("success", ns::SASL),
                "item 83: {authzid}"
            );
        }
        fixture.expect_clean().await;
    }
}

/// Item 81: password spraying blocks the IP address, even for correct passwords. Users who have logged in from that
/// address before are exempt.
#[tokio::test]
async fn password_spraying_blocks_ip_except_for_known_users() {
    let mut fixture = Fixture::start_with(Transport::DirectTls, |setup: &mut Setup| {
        setup.auth.failures_per_address = 5;
        setup.c2s.max_auth_attempts = 10;
    })
    .await;
    let mut attacker = fixture.attacker_in(Open).await;
    for number in 0..5 {
        let guess = encode(format!("\0name{number}\0guess").as_bytes());
        attacker.send(auth("PLAIN", &guess).as_bytes(), 0).await;
        assert!(
            attacker.wire.element().await.find("not-authorized", ns::SASL).is_some(),
            "item 81"
        );
    }
    let log_in = async |account: &Jid| {
        Connect::DirectTls(fixture.server.direct_tls)
            .log_in(account, PASSWORD)
            .await
    };
    let stranger = log_in(&fixture.mallory).await;
    let failure = stranger.err().expect("item 81: the IP address should be blocked");
    assert!(failure.is("failure", ns::SASL), "item 81: {failure:?}");
    let victim = log_in(&fixture.victim().to_bare()).await;
    assert!(victim.is_ok(), "item 81: the victim has logged in from here before");
    drop(victim);
    fixture.expect_chat_works("item 81").await;
    drop(attacker);
    fixture.expect_clean().await;
}

/// Item 95: a hundred concurrent password checks do not delay another login for long.
#[tokio::test]
async fn login_flood_does_not_block_others() {
    let mut fixture = Fixture::start(Transport::DirectTls).await;
    let mut flood = Vec::new();
    for _ in 0..100 {
        let mut attacker = fixture.attacker_in(Open).await;
        attacker
            .send(auth("PLAIN", &encode(b"\0nobody\0guess")).as_bytes(), 0)
            .await;
        flood.push(attacker);
    }
    let mut wire = fixture.connect().await;
    wire.open("hearth.test").await;
    authenticate(&mut wire, fixture.mallory.local().unwrap()).await;
    fixture.expect_chat_works("item 95").await;
    for mut attacker in flood {
        assert!(attacker.wire.element().await.is("failure", ns::SASL), "item 95");
    }
    drop(wire);
    fixture.expect_clean().await;
}

fn decode_challenge(challenge: &Element) -> String {
    assert!(challenge.is("challenge", ns::SASL), "{challenge:?}");
    String::from_utf8(decode(&challenge.own_text()).unwrap().unwrap()).unwrap()
}

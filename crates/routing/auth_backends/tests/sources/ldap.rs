//! LDAP server behavior that the real directories in `tests/servers` cannot reproduce.

use std::sync::Arc;

use auth_backends::SourceConfig;
use parking_lot::Mutex;

use crate::{
    fake_directory::{Reply, Request, bound, contains, entry, found, start, value},
    world::{HOST, MALFORMED, NO_ANSWER, REFUSED, World, assert_has, expect, problems, source},
};

const INVALID_CREDENTIALS: u8 = 49;

fn config(url: &str, more: &[(&str, &str)]) -> [SourceConfig; 2] {
    let own = [("url", url), ("base_dn", "ou=people"), ("photo_attribute", "")];
    [SourceConfig::local(HOST), source("ldap", &[&own, more].concat())]
}

fn person(name: &str) -> Vec<u8> {
    entry(&format!("uid={name}"), &[("uid", &[name])])
}

/// Simulates a directory that returns every entry for any filter and accepts empty passwords, as RFC 4513 §5.1.2
/// allows.
fn careless(request: Request<'_>) -> Reply {
    match request {
        Request::Bind {
            password: b"" | b"secret",
            ..
        } => bound(0),
        Request::Bind { .. } => bound(INVALID_CREDENTIALS),
        Request::Search(_) => {
            let disabled = entry("uid=gone", &[("uid", &["gone"]), ("userAccountControl", &["514"])]);
            let computer = entry("cn=pc", &[("sAMAccountName", &["pc$"]), ("objectClass", &["computer"])]);
            found(
                vec![
                    person("ann"),
                    person("romeo"),
                    person("twin"),
                    person("Twin"),
                    disabled,
                    computer,
                ],
                0,
            )
        }
    }
}

#[tokio::test]
async fn bad_inputs_log_nobody_in() {
    let searches = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&searches);
    let url = start(move |request| {
        if let Request::Search(bytes) = request {
            seen.lock().extend_from_slice(bytes);
        }
        careless(request)
    });
    let (world, config, nobody) = (
        World::new().await,
        config(&url.await, &[]),
        "this name was not found in the source",
    );
    world.configure(&config);
    for (name, password, condition, for_operator) in [
        ("ann", "wrong", REFUSED, "wrong password"),
        ("ann", "", MALFORMED, "wrong password"),
        ("ann", "*", REFUSED, "wrong password"),
        ("*", "secret", REFUSED, nobody),
        ("an*", "secret", REFUSED, nobody),
        ("x)(uid=ann", "secret", REFUSED, nobody),
        (r"\61nn", "secret", REFUSED, nobody),
        ("gone", "secret", REFUSED, "disabled"),
        ("pc$", "secret", REFUSED, nobody),
        ("romeo", "secret", REFUSED, "belongs to the source local"),
        ("twin", "secret", NO_ANSWER, "several entries"),
    ] {
        world.check(name, password, Err(condition)).await;
        assert_has(
            &problems(&world.sources.test(&config, "ldap", name, Some(password)).await),
            for_operator,
        );
    }
    for name in ["an*", "x)(uid=ann", r"\61nn"] {
        assert!(contains(&searches.lock(), name), "{name} should appear as a literal value in the filter");
    }
    assert!(world.people_of("ldap").await.is_empty());
    world.check("ann", "secret", Ok("ann")).await;
}

#[tokio::test]
async fn bad_answers_log_nobody_in() {
    const NOT_LDAP: &str = "is not LDAP, or is too large";
    type Row = (&'static str, fn() -> Reply, [&'static str; 2]);
    // Each row lists the errors expected when the reply is sent for the search and for the user's bind.
    let rows: [Row; 9] = [
        ("slow", || Reply::Raw(Vec::new()), ["within 1 s"; 2]),
        (
            "huge",
            || Reply::Raw(b"\x30\x84\x7f\xff\xff\xff".to_vec()),
            [NOT_LDAP; 2],
        ),
        (
            "HTTP",
            || Reply::Raw(b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec()),
            [NOT_LDAP; 2],
        ),
        (
            "deep",
            || Reply::Raw((0..1000).fold(Vec::new(), |inside, _| value(0x30, inside))),
            [NOT_LDAP; 2],
        ),
        ("empty message", || Reply::Raw(value(0x30, "")), ["cannot be read"; 2]),
        (
            "empty result",
            || Reply::Operations(vec![value(0x65, "")]),
            ["cannot be read"; 2],
        ),
        ("empty entry", || found(vec![value(0x64, "")], 0), ["cannot be read"; 2]),
        ("referral", || found(Vec::new(), 10), ["referral"; 2]),
        ("busy", || found(Vec::new(), 51), ["busy"; 2]),
    ];
    let world = World::new().await;
    for (case, reply, errors) in rows {
        for (is_for_bind, error) in [false, true].into_iter().zip(errors) {
            let url = start(move |request| match request {
                Request::Search(_) if !is_for_bind => reply(),
                Request::Bind { dn: b"uid=ann", .. } => reply(),
                _ => careless(request),
            });
            world.configure(&config(
                &url.await,
                &[("timeout_secs", if case == "slow" { "1" } else { "15" })],
            ));
            expect(&world.plain("ann", "secret").await, Err(NO_ANSWER), case);
            let outage = world.outage("ldap");
            assert!(outage.contains(error), "{case} (during bind: {is_for_bind}): {outage}");
        }
    }
    assert!(world.people_of("ldap").await.is_empty());
}

#[tokio::test]
async fn the_next_server_answers_if_the_first_one_does_not() {
    let (world, broken) = (World::new().await, start(|_| Reply::Raw(b"garbage".to_vec())).await);
    world.configure(&config(&format!("{broken},{}", start(careless).await), &[]));
    world.check("ann", "secret", Ok("ann")).await;

    world.configure(&config(
        &start(careless).await,
        &[("bind_dn", "cn=reader"), ("bind_password", "old")],
    ));
    world.check("ann", "secret", Err(NO_ANSWER)).await;
    assert_has(&world.outage("ldap"), "the directory refuses cn=reader");
}

/// Active Directory uses ranged retrieval above 1,500 members, but Samba does not.
#[tokio::test]
async fn the_members_of_a_large_group_come_in_ranges() {
    let url = start(|request| {
        let Request::Search(search) = request else {
            return bound(0);
        };
        let group = |range, members| vec![entry("cn=all,ou=groups", &[("cn", &["all"]), (range, members)])];
        let entries = if contains(search, "ou=people") {
            ["a", "b", "c", "d", "e", "outside"].map(person).into()
        } else if contains(search, "member;range=2-*") {
            group("member;range=2-3", &["uid=c", "uid=d"])
        } else if contains(search, "member;range=4-*") {
            group("member;range=4-*", &["uid=e"])
        } else {
            group("member;range=0-1", &["uid=a", "uid=b"])
        };
        found(entries, 0)
    });
    let world = World::new().await;
    world.configure(&config(&url.await, &[("group_base_dn", "ou=groups")]));
    assert_eq!(world.compare("ldap").await.groups, ["all (5)"]);
}

#[tokio::test]
async fn a_size_limit_that_cannot_be_avoided_is_a_problem() {
    const SIZE_LIMIT_EXCEEDED: u8 = 4;
    let url = start(|request| match request {
        Request::Search(_) => found(vec![person("ann")], SIZE_LIMIT_EXCEEDED),
        Request::Bind { .. } => bound(0),
    });
    let world = World::new().await;
    world.configure(&config(&url.await, &[]));
    assert_has(
        &problems(&world.sources.compare(HOST, "ldap").await),
        "raise its size limit",
    );
    assert_eq!(world.people_of("ldap").await, ["ann"]);
}

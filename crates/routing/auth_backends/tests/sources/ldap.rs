//! LDAP server behavior that the real directories in `tests/servers` cannot reproduce.

use std::sync::Arc;

use auth_backends::BackendConfig;
use parking_lot::Mutex;

use crate::{
    fake_directory::{Reply, Request, bind_reply, contains, entry, search_reply, start, value},
    world::{
        HOST, MALFORMED, NOT_AUTHORIZED, TEMPORARY_FAILURE, World, assert_contains, backend_config, expect, problems,
    },
};

const INVALID_CREDENTIALS: u8 = 49;

fn config(url: &str, overrides: &[(&str, &str)]) -> [BackendConfig; 2] {
    let defaults = [("url", url), ("base_dn", "ou=people"), ("photo_attribute", "")];
    [
        BackendConfig::local(HOST),
        backend_config("ldap", &[&defaults, overrides].concat()),
    ]
}

fn user_entry(name: &str) -> Vec<u8> {
    entry(&format!("uid={name}"), &[("uid", &[name])])
}

/// Simulates a directory that returns every entry for any filter and accepts empty passwords, as RFC 4513 §5.1.2
/// allows.
fn permissive(request: Request<'_>) -> Reply {
    match request {
        Request::Bind {
            password: b"" | b"secret",
            ..
        } => bind_reply(0),
        Request::Bind { .. } => bind_reply(INVALID_CREDENTIALS),
        Request::Search(_) => {
            let disabled = entry("uid=gone", &[("uid", &["gone"]), ("userAccountControl", &["514"])]);
            let computer = entry("cn=pc", &[("sAMAccountName", &["pc$"]), ("objectClass", &["computer"])]);
            search_reply(
                vec![
                    user_entry("ann"),
                    user_entry("romeo"),
                    user_entry("twin"),
                    user_entry("Twin"),
                    disabled,
                    computer,
                ],
                0,
            )
        }
    }
}

#[tokio::test]
async fn invalid_credentials_are_rejected() {
    let searches = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&searches);
    let url = start(move |request| {
        if let Request::Search(bytes) = request {
            seen.lock().extend_from_slice(bytes);
        }
        permissive(request)
    });
    let world = World::new().await;
    let config = config(&url.await, &[]);
    let not_found = "user not found in the backend";
    world.configure(&config);
    for (name, password, condition, admin_error) in [
        ("ann", "wrong", NOT_AUTHORIZED, "wrong password"),
        ("ann", "", MALFORMED, "wrong password"),
        ("ann", "*", NOT_AUTHORIZED, "wrong password"),
        ("*", "secret", NOT_AUTHORIZED, not_found),
        ("an*", "secret", NOT_AUTHORIZED, not_found),
        ("x)(uid=ann", "secret", NOT_AUTHORIZED, not_found),
        (r"\61nn", "secret", NOT_AUTHORIZED, not_found),
        ("gone", "secret", NOT_AUTHORIZED, "disabled"),
        ("pc$", "secret", NOT_AUTHORIZED, not_found),
        ("romeo", "secret", NOT_AUTHORIZED, "belongs to the backend local"),
        ("twin", "secret", TEMPORARY_FAILURE, "multiple entries"),
    ] {
        world.check(name, password, Err(condition)).await;
        assert_contains(
            &problems(&world.backends.test(&config, "ldap", name, Some(password)).await),
            admin_error,
        );
    }
    for name in ["an*", "x)(uid=ann", r"\61nn"] {
        assert!(
            contains(&searches.lock(), name),
            "{name} should appear as a literal value in the filter"
        );
    }
    assert!(world.active_users("ldap").await.is_empty());
    world.check("ann", "secret", Ok("ann")).await;
}

#[tokio::test]
async fn faulty_responses_fail_login() {
    const NOT_LDAP: &str = "is not valid LDAP or is too large";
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
        (
            "empty message",
            || Reply::Raw(value(0x30, "")),
            ["failed to parse the response"; 2],
        ),
        (
            "empty result",
            || Reply::Operations(vec![value(0x65, "")]),
            ["failed to parse the response"; 2],
        ),
        (
            "empty entry",
            || search_reply(vec![value(0x64, "")], 0),
            ["failed to parse the response"; 2],
        ),
        ("referral", || search_reply(Vec::new(), 10), ["referral"; 2]),
        ("busy", || search_reply(Vec::new(), 51), ["busy"; 2]),
    ];
    let world = World::new().await;
    for (case, reply, errors) in rows {
        for (is_for_bind, error) in [false, true].into_iter().zip(errors) {
            let url = start(move |request| match request {
                Request::Search(_) if !is_for_bind => reply(),
                Request::Bind { dn: b"uid=ann", .. } => reply(),
                _ => permissive(request),
            });
            world.configure(&config(
                &url.await,
                &[("timeout_secs", if case == "slow" { "1" } else { "15" })],
            ));
            expect(&world.plain("ann", "secret").await, Err(TEMPORARY_FAILURE), case);
            let outage = world.outage("ldap");
            assert!(outage.contains(error), "{case} (during bind: {is_for_bind}): {outage}");
        }
    }
    assert!(world.active_users("ldap").await.is_empty());
}

#[tokio::test]
async fn connection_fails_over_to_next_server() {
    let world = World::new().await;
    let broken = start(|_| Reply::Raw(b"garbage".to_vec())).await;
    world.configure(&config(&format!("{broken},{}", start(permissive).await), &[]));
    world.check("ann", "secret", Ok("ann")).await;

    world.configure(&config(
        &start(permissive).await,
        &[("bind_dn", "cn=reader"), ("bind_password", "old")],
    ));
    world.check("ann", "secret", Err(TEMPORARY_FAILURE)).await;
    assert_contains(&world.outage("ldap"), "failed to bind as cn=reader");
}

/// Active Directory uses ranged retrieval above 1,500 members, but Samba does not.
#[tokio::test]
async fn large_group_members_are_read_in_ranges() {
    let url = start(|request| {
        let Request::Search(search) = request else {
            return bind_reply(0);
        };
        let group = |range, members| vec![entry("cn=all,ou=groups", &[("cn", &["all"]), (range, members)])];
        let entries = if contains(search, "ou=people") {
            ["a", "b", "c", "d", "e", "outside"].map(user_entry).into()
        } else if contains(search, "member;range=2-*") {
            group("member;range=2-3", &["uid=c", "uid=d"])
        } else if contains(search, "member;range=4-*") {
            group("member;range=4-*", &["uid=e"])
        } else {
            group("member;range=0-1", &["uid=a", "uid=b"])
        };
        search_reply(entries, 0)
    });
    let world = World::new().await;
    world.configure(&config(&url.await, &[("group_base_dn", "ou=groups")]));
    assert_eq!(world.sync("ldap").await.groups, ["all (5)"]);
}

#[tokio::test]
async fn unavoidable_size_limit_is_reported() {
    const SIZE_LIMIT_EXCEEDED: u8 = 4;
    let url = start(|request| match request {
        Request::Search(_) => search_reply(vec![user_entry("ann")], SIZE_LIMIT_EXCEEDED),
        Request::Bind { .. } => bind_reply(0),
    });
    let world = World::new().await;
    world.configure(&config(&url.await, &[]));
    assert_contains(
        &problems(&world.backends.sync(HOST, "ldap").await),
        "raise its size limit",
    );
    assert_eq!(world.active_users("ldap").await, ["ann"]);
}

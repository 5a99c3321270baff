//! An account belongs to one backend identity, even if other users share or imitate its name. A *twin* is a different
//! user whose name maps to the same JID.

use std::sync::Arc;

use auth_backends::BackendConfig;
use parking_lot::Mutex;
use serde_json::{Value, json};
use storage::{BackendLink, Credentials, Role};
use testkit::databases::{Kind, fresh};

use crate::{
    fake_directory::{self, Request, bind_reply, entry, search_reply},
    fake_web::FakeWeb,
    sso::start,
    world::{HOST, NOT_AUTHORIZED, PASSWORD, World, assert_contains, backend_config, expect, problems, skip_reason},
};

/// Names that map to the same JID as `kim`. The last one starts with a Kelvin sign.
const TWINS: [&str; 4] = ["Kim", "kim@hearth.test", "ｋim", "\u{212a}im"];

impl World {
    pub(crate) async fn make_owner(&self, name: &str) {
        let account = self.account(name).await.id;
        let administrators = self.storage.administrators();
        administrators.grant(account, Role::Owner, "test").await.unwrap();
    }

    /// Adds an account for the `staff` backend in the format written by 0.1.0 or an Openfire import.
    pub(crate) async fn add_legacy_account(&self, name: &str, data: &str, has_left: bool) {
        let accounts = self.storage.accounts();
        accounts.create(self.host, name, &Credentials::default()).await.unwrap();
        let account = self.account(name).await;
        let link = BackendLink {
            backend: Some("staff".to_owned()),
            data: data.to_owned(),
            deprovisioned_at: has_left.then(|| self.storage.now()),
            display_name: String::new(),
        };
        accounts
            .compare_and_swap_link(account.id, &account.link, &link, None)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn sso_twin_cannot_link_local_account() {
    let (world, provider) = start(&[("linked_backends", "local"), ("owners", "bosses")]).await;
    world.add_account("kim").await;
    provider.update_user(json!({"preferred_username": "romeo"}));
    provider.sso_login(&world).await.unwrap();

    for twin in TWINS {
        provider.update_user(json!({"sub": twin, "preferred_username": twin, "groups": ["bosses"]}));
        provider.sso_login(&world).await.expect_err(twin);
    }

    provider.update_user(json!({"sub": "real", "preferred_username": "kim", "groups": []}));
    assert!(!provider.sso_login(&world).await.unwrap().has_role);
}

#[tokio::test]
async fn sso_cannot_link_administrator_by_name() {
    let (world, provider) = start(&[("linked_backends", "local")]).await;
    provider.update_user(json!({"preferred_username": "romeo"}));
    provider.sso_login(&world).await.unwrap();
    world.make_owner("romeo").await;
    assert!(provider.sso_login(&world).await.unwrap().has_role, "already linked");

    world.add_account("boss").await;
    world.make_owner("boss").await;
    for name in ["boss@hearth.test", "boss"] {
        provider.update_user(json!({"sub": name, "preferred_username": name}));
        provider.sso_login(&world).await.expect_err(name);
    }
    world.check("boss", PASSWORD, Ok("boss")).await;
}

#[tokio::test]
async fn token_without_subject_cannot_bypass_link() {
    let (world, issuer) = start(&[]).await;
    world.configure(&[issuer.jwt(&[("name_claim", "login")])]);
    let log_in =
        async |subject: &str, name: &str| world.bearer("", &issuer.token(subject, json!({"login": name}))).await;
    log_in("", "kim").await.unwrap();
    log_in("1", "lee").await.unwrap();

    for name in TWINS.into_iter().chain(["lee"]) {
        log_in("", name).await.expect_err(name);
    }
}

#[tokio::test]
async fn twin_does_not_inherit_disabled_account() {
    let world = World::new().await;
    let [shop] = world.fakes(["shop"]);
    for twin in TWINS {
        shop.set("kim", Some("secret"));
        world.check("kim", "secret", Ok("kim")).await;

        shop.set(twin, Some("evil"));
        shop.edit(twin, |user| user.groups = Some(vec!["twins".to_owned()]));
        shop.set("kim", None);
        world.sync("shop").await;
        world.check("kim", "evil", Err(NOT_AUTHORIZED)).await;
        assert!(world.active_users("shop").await.is_empty(), "{twin}");
        assert!(world.groups_of("kim").await.is_empty(), "{twin}");

        shop.set("kim", Some("secret"));
        world.sync("shop").await;
        assert_eq!(world.active_users("shop").await, ["kim"], "{twin}");
        shop.remove(twin);
    }
}

#[tokio::test]
async fn twin_neither_adopts_nor_blocks_local_account() {
    let world = World::new().await;
    let [shop] = world.fakes(["shop"]);
    world.check("romeo", PASSWORD, Ok("romeo")).await;
    for password in [Some("evil"), None] {
        shop.set("romeo@hearth.test", password);
        world.check("romeo", "evil", Err(NOT_AUTHORIZED)).await;
        world.sync("shop").await;
        world.check("romeo", PASSWORD, Ok("romeo")).await;
    }
    assert!(shop.state.lock().seen_passwords.is_empty());
}

#[tokio::test]
async fn twin_cannot_claim_imported_account() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    for name in ["ann", "kim"] {
        world.add_legacy_account(name, "", false).await;
        world.make_owner(name).await;
    }
    staff.set("ann", Some("secret"));
    world.check("ann", "secret", Ok("ann")).await;

    staff.set("kim@hearth.test", Some("evil"));
    world.check("kim", "evil", Err(NOT_AUTHORIZED)).await;
    staff.set("kim", None);
    staff.set("Kim", Some("evil"));
    world.sync("staff").await;
    world.check("kim", "evil", Err(NOT_AUTHORIZED)).await;
}

/// Asserts that `smith` is rejected once `replace` has reassigned the name to an entry with a different ID.
async fn assert_successor_is_rejected(config: BackendConfig, replace: impl AsyncFnOnce()) {
    let world = World::new().await;
    world.configure(std::slice::from_ref(&config));
    let login = world.plain("smith", "secret").await.unwrap();
    let token = world.fast_token(&login).await.unwrap();
    world.make_owner("smith").await;
    world.sync(&config.name).await;
    expect(&world.fast("smith", &token).await, Ok("smith"), "same entry");

    replace().await;
    world.check("smith", "secret", Err(NOT_AUTHORIZED)).await;
    world.fast("smith", &token).await.unwrap_err();
    for _ in 0..2 {
        let report = world.sync(&config.name).await;
        assert_contains(&skip_reason(&report, "smith"), "hearth auth-backend relink");
        assert!(world.active_users(&config.name).await.is_empty());
        world.check("smith", "secret", Err(NOT_AUTHORIZED)).await;
    }
}

#[tokio::test]
async fn new_ldap_entry_does_not_inherit_former_users_account() {
    for attribute in ["entryUUID", "objectGUID"] {
        let id = Arc::new(Mutex::new("first"));
        let served = Arc::clone(&id);
        let url = fake_directory::start(move |request| match request {
            Request::Bind { .. } => bind_reply(0),
            // Directories return operational attributes only on request.
            Request::Search(search) if fake_directory::contains(search, attribute) => {
                let id = *served.lock();
                search_reply(vec![entry("uid=smith", &[("uid", &["smith"]), (attribute, &[id])])], 0)
            }
            Request::Search(_) => search_reply(vec![entry("uid=smith", &[("uid", &["smith"])])], 0),
        })
        .await;
        let settings = [("url", url.as_str()), ("base_dn", "ou=people"), ("photo_attribute", "")];
        assert_successor_is_rejected(backend_config("ldap", &settings), async || *id.lock() = "second").await;
    }
}

#[tokio::test]
async fn new_sql_row_does_not_inherit_former_users_account() {
    let database = fresh(Kind::Sqlite).await.unwrap();
    let path = std::path::Path::new(database.url().strip_prefix("sqlite:").unwrap());
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, "").unwrap();
    let table = "CREATE TABLE users (id INTEGER, name TEXT, password TEXT);
                 INSERT INTO users VALUES (1, 'smith', 'secret')";
    database.execute(table).await.unwrap();
    let settings = [
        ("url", database.url()),
        ("password_query", "SELECT password, id FROM users WHERE name = ?"),
        ("password_type", "plain"),
    ];
    assert_successor_is_rejected(backend_config("sql", &settings), async || {
        database.execute("UPDATE users SET id = 2").await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn new_http_user_does_not_inherit_former_users_account() {
    let id = Arc::new(Mutex::new(1));
    let served = Arc::clone(&id);
    let web = FakeWeb::start(move |_, request| {
        let payload: Value = serde_json::from_str(&request.body).unwrap();
        let result = if payload["name"] == "smith" {
            "accepted"
        } else {
            "unknown"
        };
        (200, json!({"result": result, "id": *served.lock()}))
    })
    .await;
    assert_successor_is_rejected(backend_config("http", &[("url", web.url.as_str())]), async || {
        *id.lock() = 2;
    })
    .await;
}

#[tokio::test]
async fn only_definitive_provider_errors_revoke_access() {
    let (world, provider) = start(&[]).await;
    let mut wrong = Vec::new();
    for (path, status, code, ends_access) in [
        ("/token", 400, "access_denied", true),
        ("/token", 403, "access_denied", true),
        ("/token", 400, "consent_required", true),
        ("/userinfo", 403, "access_denied", true),
        ("/token", 400, "temporarily_unavailable", false),
        ("/token", 400, "invalid_scope", false),
        ("/token", 429, "access_denied", false),
        ("/token", 503, "access_denied", false),
    ] {
        provider.state.lock().error = None;
        provider.sso_login(&world).await.unwrap();
        assert_eq!(world.active_users("oidc").await, ["juliet"]);

        provider.state.lock().error = Some((path, status, code));
        if !ends_access {
            world.advance_clock(storage::days(8));
        }
        let report = world.backends.sync(HOST, "oidc").await;
        if world.active_users("oidc").await.is_empty() != ends_access {
            wrong.push(format!("{path} {status} {code}: {}", problems(&report)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn reserved_and_lookalike_names_get_no_account() {
    const NAMES: [&str; 4] = ["admin", "supp\u{43e}rt", "r\u{43e}meo", "ｌee"];
    let (world, provider) = start(&[]).await;
    provider.sso_login(&world).await.unwrap();
    for name in NAMES {
        provider.update_user(json!({"sub": name, "preferred_username": name}));
        provider.sso_login(&world).await.expect_err(name);
    }

    let [staff] = world.fakes(["staff"]);
    world.add_legacy_account("sales", r#"{"name":"sales"}"#, false).await;
    staff.set("sales", Some("secret"));
    world.check("sales", "secret", Ok("sales")).await;
    for name in NAMES {
        staff.set(name, Some("secret"));
        world.check(name, "secret", Err(NOT_AUTHORIZED)).await;
    }
    assert_eq!(world.sync("staff").await.skipped_count, 4);
    assert_eq!(world.active_users("staff").await, ["sales"]);
}

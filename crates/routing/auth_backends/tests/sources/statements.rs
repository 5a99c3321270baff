//! The number of SQL statements per login through an authentication backend.

use auth_backends::BackendConfig;
use serde_json::json;
use storage::{Clock as _, SystemClock};

use crate::{
    fake_provider::FakeProvider,
    fake_web::FakeWeb,
    world::{HOST, World, backend_config},
};

#[derive(Debug, Clone, Copy)]
enum Method {
    Password,
    BearerToken,
    Sso,
    /// Single sign-on for an account that also has a local password.
    SharedSso,
}

/// Counts the statements of a login that follows `earlier` logins of the same user.
async fn count_statements(method: Method, earlier: usize) -> u64 {
    let world = World::new().await;
    let provider = FakeProvider::start().await;
    let web = FakeWeb::start(|_, request| {
        let is_known = request.body.contains("juliet");
        (
            200,
            json!({"result": if is_known { "accepted" } else { "unknown" }, "id": 1}),
        )
    })
    .await;
    let backend = match method {
        Method::Password => backend_config("http", &[("url", web.url.as_str())]),
        Method::BearerToken => provider.jwt(&[]),
        Method::Sso => provider.oidc(&[]),
        Method::SharedSso => {
            world.add_account("juliet").await;
            provider.oidc(&[("linked_backends", "local")])
        }
    };
    world.configure(&[BackendConfig::local(HOST), backend]);
    let log_in = async || match method {
        Method::Password => world.check("juliet", "secret", Ok("juliet")).await,
        Method::BearerToken => _ = world.bearer("", &provider.token("juliet", json!({}))).await.unwrap(),
        Method::Sso | Method::SharedSso => _ = provider.sso_login(&world).await.unwrap(),
    };
    for _ in 0..earlier {
        log_in().await;
    }

    let diagnostics = world.storage.diagnostics();
    diagnostics.set_slow_millis(0);
    let start = SystemClock.now();
    log_in().await;
    diagnostics.set_slow_millis(u64::MAX);

    let mut statements = diagnostics.run().await.slow_statements;
    statements.retain(|it| it.last_at >= start);
    for it in &statements {
        println!("{method:?} after {earlier}: {} × {:?}", it.count, it.statement);
    }
    statements.iter().map(|it| it.count).sum()
}

/// The limits are for a user's first three logins; the first one creates or links the account. They were measured
/// before stable identities were introduced, and include `BEGIN` and `COMMIT`.
#[tokio::test]
async fn backend_logins_need_no_additional_sql_statements() {
    let mut wrong = Vec::new();
    for (method, limits) in [
        (Method::Password, [14, 1, 1]),
        (Method::BearerToken, [14, 1, 1]),
        (Method::Sso, [23, 8, 8]),
        (Method::SharedSso, [17, 10, 10]),
    ] {
        for (earlier, limit) in limits.into_iter().enumerate() {
            let count = count_statements(method, earlier).await;
            assert!(count > 0, "statements are not being recorded");
            if count > limit {
                wrong.push(format!("{method:?} after {earlier} logins: {count} > {limit}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

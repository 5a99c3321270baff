//! Deprecated names in the REST API and the admin console. The cases come from the alias table.

use anyhow::Result;
use api::DEPRECATION_NOTICE;
use base::aliases::NameKind;
use serde_json::json;

use crate::fixture::Fixture;

#[test]
fn deprecated_properties_resolve_with_notice() -> Result<()> {
    let fixture = Fixture::start()?;
    let client = fixture.api_client("owner", &["owner"]);
    let mut browser = fixture.logged_in("owner");

    for alias in NameKind::Property.aliases() {
        let path = format!("/properties/{}", alias.old);
        let response = client.get(&path);
        assert_eq!(response.is(200).json()["name"], alias.new);
        assert_eq!(response.header(DEPRECATION_NOTICE), alias.to_string());

        let notice = format!("This property has been renamed to {}.", alias.new);
        browser
            .get(&path)
            .confirms(&format!("/properties/{}", alias.new), &notice);
    }

    client
        .put("/settings", &json!({ "values": { "trace.keep_days": 5 } }))
        .is(204);
    let both = json!({ "values": { "trace.keep_days": 6, "trace.retention_days": 7 } });
    client.put("/settings", &both).says(400, "set only one of them");
    let current = client.get("/properties/trace.retention_days");
    assert_eq!(current.json()["value"], 5);
    assert_eq!(current.header(DEPRECATION_NOTICE), "");

    let found = client.get("/properties?text=keep_days");
    assert!(found.body.contains("trace.retention_days"), "{}", found.body);
    browser
        .get("/settings?text=keep_days")
        .says(200, "trace.retention_days");

    // An old name must not bypass the confirmation for deleting messages.
    let unconfirmed = client.put("/properties/archive.keep_days?confirmed=false", &json!({ "value": 1 }));
    assert!(unconfirmed.body.contains("deletes-messages"), "{}", unconfirmed.body);
    Ok(())
}

#[test]
fn deprecated_paths_and_backend_settings_behave_like_their_replacements() -> Result<()> {
    let fixture = Fixture::start()?;
    let client = fixture.api_client("owner", &["owner"]);
    let endpoints = api::all_endpoints();

    for alias in NameKind::RestPath.aliases() {
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.route.path == alias.new) {
            let [old, new] = [alias.old, alias.new].map(|template| {
                let path = template.replace(['{', '}'], "");
                client.send(endpoint.route.method.name(), &path, &[], "")
            });
            assert_eq!((old.status, &old.body), (new.status, &new.body), "{alias}");
            assert_eq!(old.header(DEPRECATION_NOTICE), alias.to_string());
            assert!(old.header("deprecation").starts_with('@'), "{alias}");
        }
    }

    // Some of these settings are off limits to API tokens, under either name.
    for alias in NameKind::BackendSetting.aliases() {
        let [old, new] = [alias.old, alias.new].map(|name| {
            let body = json!({ "change": { "settings": { name: "60" } } });
            client.post("/auth-backends/localhost/jwt/test", &body)
        });
        assert_eq!((old.status, &old.body), (new.status, &new.body), "{alias}");
        assert_eq!(old.header(DEPRECATION_NOTICE), alias.to_string());
    }
    Ok(())
}

#[test]
fn deprecated_paths_return_original_backend_setting_names() -> Result<()> {
    let fixture = Fixture::start()?;
    let client = fixture.api_client("owner", &["owner"]);
    let url = "url=http://127.0.0.1:1/";
    fixture.hearth(&[
        "auth-backend",
        "set",
        "localhost",
        "http",
        url,
        "strip_domains=corp.example",
    ])?;

    for (path, present, absent) in [
        ("/sources", "cut_domains", "strip_domains"),
        ("/auth-backends", "strip_domains", "cut_domains"),
    ] {
        for suffix in ["", "/localhost/http"] {
            let json = client.get(&format!("{path}{suffix}")).is(200).json().to_string();
            assert!(
                json.contains(present) && !json.contains(absent),
                "{path}{suffix}: {json}"
            );
        }
    }
    Ok(())
}

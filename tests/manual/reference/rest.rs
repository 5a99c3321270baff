//! Generates the REST API reference from the OpenAPI specification.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use testkit::snapshot;
use tests::support::markdown::CHAPTERS;

use super::{check_page, effect_list, prose};

const INTRODUCTION: &str = "\
# REST API endpoints

All paths are relative to `/api/v1`. See the [REST API guide](../api.md) for tokens, pagination and errors, and the
[OpenAPI specification](openapi.json) for each endpoint's parameters, request body and responses. Every node also serves
the specification at `/api/v1/openapi.json`.

The last column lists the [effects](../api.md#api-token-permissions) that a request can have, depending on its parameters.
A request that changes a property has the effects listed for [that property](properties.md).
";

#[test]
fn snapshot() -> Result<()> {
    let mut description = serde_json::to_value(api::openapi_document())?;
    description.sort_all_objects();
    snapshot::check(
        &format!("{CHAPTERS}/reference/openapi.json"),
        &format!("{description:#}\n"),
    );

    let mut page = INTRODUCTION.to_owned();
    let mut section = "";
    for (path, operations) in description["paths"].as_object().context("specification has no paths")? {
        let resource = path.split('/').nth(1).unwrap_or_default();
        if resource != section {
            section = resource;
            writeln!(
                page,
                "\n## /{section}\n\n| Endpoint | Description | Effects |\n|---|---|---|"
            )?;
        }
        for method in ["get", "post", "put", "delete"] {
            let text = |field: &str| operations[method][field].as_str();
            if let Some(summary) = text("summary") {
                let meaning = prose(&format!("{summary} {}", text("description").unwrap_or_default()));
                let effects: Option<Vec<ops::Effect>> =
                    serde_json::from_value(operations[method]["x-effects"].clone())?;
                let effects = effect_list(&effects.unwrap_or_default());
                writeln!(page, "| `{} {path}` | {meaning} | {effects} |", method.to_uppercase())?;
            }
        }
    }
    check_page("rest.md", &page);
    Ok(())
}

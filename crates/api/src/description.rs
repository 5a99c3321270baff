//! The OpenAPI 3.1 description, generated from the route table and the doc comments of the handlers.

use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        ComponentsBuilder, ContentBuilder, Info, OpenApi, OpenApiBuilder, Ref, RefOr, ResponseBuilder, ServerBuilder,
        path::{Operation, PathItem},
        security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme},
    },
};

use crate::{problem, problem::Problem, routes};

const ABOUT: &str = "The functions of the admin console, for programs. Every request needs a token, which an \
                     owner creates: `Authorization: Bearer …`. Every change is in the audit log, as \"token NAME \
                     of ADMINISTRATOR\". Lists have pages: for the next page, send the value of `next` as \
                     `after`. Errors are problem details (RFC 9457).";

/// Builds the description of all routes.
#[must_use]
pub fn description() -> OpenApi {
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
    let mut components = ComponentsBuilder::new()
        .security_scheme("token", SecurityScheme::Http(bearer))
        .schema(Problem::name(), Problem::schema());
    let mut info = Info::new("Hearth", env!("CARGO_PKG_VERSION"));
    info.description = Some(ABOUT.to_owned());
    let mut api = OpenApiBuilder::new().info(info).build();
    for route in routes::all() {
        components = components.schemas_from_iter(route.schemas);
        for (path, item) in route.paths.paths {
            match api.paths.paths.get_mut(&path) {
                Some(known) => known.merge_operations(item),
                None => {
                    api.paths.paths.insert(path, item);
                }
            }
        }
    }
    for (path, item) in &mut api.paths.paths {
        for (method, operation) in operations(item) {
            operation.operation_id = Some(operation_id(method, path));
            add_problem_response(operation);
        }
    }
    api.components = Some(components.build());
    api.servers = Some(vec![ServerBuilder::new().url("/api/v1").build()]);
    api.security = Some(vec![SecurityRequirement::new("token", Vec::<String>::new())]);
    api
}

/// The operations of a path, each with its method.
fn operations(item: &mut PathItem) -> impl Iterator<Item = (&'static str, &mut Operation)> {
    let methods = [
        ("get", &mut item.get),
        ("put", &mut item.put),
        ("post", &mut item.post),
        ("delete", &mut item.delete),
    ];
    methods
        .into_iter()
        .filter_map(|(method, operation)| Some((method, operation.as_mut()?)))
}

/// A name such as `get_accounts_jid`. OpenAPI requires unique names, and those of the handlers are not.
fn operation_id(method: &str, path: &str) -> String {
    let words = path.split(|sign: char| !sign.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    format!("{method}_{}", words.join("_"))
}

/// Adds the response for errors, which has the same form for all routes.
fn add_problem_response(operation: &mut Operation) {
    let content = ContentBuilder::new()
        .schema(Some(Ref::from_schema_name(Problem::name())))
        .build();
    let response = ResponseBuilder::new()
        .description("The error, and what to do.")
        .content(problem::MEDIA_TYPE, content)
        .build();
    operation
        .responses
        .responses
        .insert("default".to_owned(), RefOr::T(response));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_description_has_exactly_the_routes_of_the_table() {
        let api = description();
        let mut described = Vec::new();
        for (path, item) in &api.paths.paths {
            let methods = [
                ("GET", &item.get),
                ("PUT", &item.put),
                ("POST", &item.post),
                ("DELETE", &item.delete),
                ("PATCH", &item.patch),
                ("HEAD", &item.head),
                ("OPTIONS", &item.options),
                ("TRACE", &item.trace),
            ];
            let present = methods.into_iter().filter(|(_, operation)| operation.is_some());
            described.extend(present.map(|(method, _)| (method.to_owned(), path.clone())));
        }
        let mut routes: Vec<_> = routes::table()
            .iter()
            .map(|route| (route.method.to_owned(), route.path.clone()))
            .collect();
        described.sort();
        routes.sort();
        assert_eq!(described, routes);
    }

    #[test]
    fn every_operation_has_a_unique_id_a_summary_responses_and_described_parameters() {
        let mut api = description();
        let mut ids = std::collections::HashSet::new();
        for (path, item) in &mut api.paths.paths {
            for (_, operation) in operations(item) {
                assert!(ids.insert(operation.operation_id.clone()), "{path}");
                let responses = &operation.responses.responses;
                assert!(
                    operation.summary.as_ref().is_some_and(|text| text.ends_with('.')),
                    "{path}"
                );
                assert!(responses.keys().any(|status| status.starts_with('2')), "{path}");
                assert!(responses.contains_key("default"), "{path}");
                let json = serde_json::to_value(&operation.parameters).expect("parameters are JSON");
                let named = json.as_array().into_iter().flatten();
                let in_path = named.filter(|parameter| parameter["in"] == "path");
                assert_eq!(
                    in_path.count(),
                    path.matches('{').count(),
                    "{path} has a part that is not described"
                );
            }
        }
    }

    #[test]
    fn every_schema_reference_has_a_target() {
        let json = serde_json::to_value(description()).expect("a description is JSON");
        let text = json.to_string();
        for reference in text.split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap_or_default();
            assert!(
                json["components"]["schemas"].get(name).is_some(),
                "{name} is not described"
            );
        }
    }
}

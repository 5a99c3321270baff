//! Collects the routes of all resources, and checks the role that each one needs.

use axum::{
    Router,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use ops::Needs;
use utoipa::openapi::{RefOr, path::Paths, schema::Schema};

use crate::{
    Api, auth,
    description::description,
    problem::Problem,
    resources::{
        accounts, acme, administrators, announcements, archives, audit, backup, blocklist, certificates, cluster,
        components, contacts, destroyed_rooms, devices, directories, files, groups, history, hosts, invitations,
        lockouts, logs, mail, members, nodes, offline, properties, published, published_nodes, registrations, reports,
        room_administrators, room_archives, room_groups, room_people, room_visits, rooms, s2s, search, senders, server,
        sessions, statistics, strangers, tokens, traces, transfer, vcards, warnings,
    },
};

/// Method, path and required role of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteInfo {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: &'static str,
    /// Path below `/api/v1`, with parameters in braces.
    pub path: String,
    /// Required role.
    pub needs: Needs,
}

/// Handlers of one path that need the same role. `#[utoipa::path]` of each handler has its method and path.
pub(crate) struct Route {
    needs: Needs,
    pub(crate) schemas: Vec<(String, RefOr<Schema>)>,
    pub(crate) paths: Paths,
    handlers: MethodRouter<Api>,
}

/// Output of `utoipa_axum::routes!`.
type Documented = (Vec<(String, RefOr<Schema>)>, Paths, MethodRouter<Api>);

/// Path of this API version below [`crate::PREFIX`].
const BASE: &str = "/v1";

/// Path of the API description. It needs no token, because it is the same on every server of this version.
pub const PUBLIC: &str = "/openapi.json";

/// A route for `routes!(handler, …)`.
pub(crate) fn route(needs: Needs, (schemas, paths, handlers): Documented) -> Route {
    Route {
        needs,
        schemas,
        paths,
        handlers,
    }
}

/// All routes that need a known caller.
#[must_use]
pub fn table() -> Vec<RouteInfo> {
    all().iter().flat_map(Route::infos).collect()
}

pub(crate) fn all() -> Vec<Route> {
    [
        accounts::routes(),
        acme::routes(),
        administrators::routes(),
        announcements::routes(),
        archives::routes(),
        audit::routes(),
        backup::routes(),
        certificates::routes(),
        cluster::routes(),
        components::routes(),
        contacts::routes(),
        destroyed_rooms::routes(),
        devices::routes(),
        directories::routes(),
        files::routes(),
        groups::routes(),
        history::routes(),
        hosts::routes(),
        invitations::routes(),
        lockouts::routes(),
        logs::routes(),
        mail::routes(),
        members::routes(),
        nodes::routes(),
        offline::routes(),
        properties::routes(),
        published::routes(),
        published_nodes::routes(),
        registrations::routes(),
        reports::routes(),
        blocklist::routes(),
        room_administrators::routes(),
        room_archives::routes(),
        room_groups::routes(),
        room_people::routes(),
        room_visits::routes(),
        rooms::routes(),
        s2s::routes(),
        search::routes(),
        senders::routes(),
        server::routes(),
        sessions::routes(),
        statistics::routes(),
        strangers::routes(),
        tokens::routes(),
        traces::routes(),
        transfer::routes(),
        vcards::routes(),
        warnings::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Router for all routes of the table, each with its role check.
pub(crate) fn protected() -> Router<Api> {
    let router = all().into_iter().fold(Router::new(), |router, route| {
        let path = format!("{BASE}{}", route.path());
        router.route(&path, auth::require_role(route.handlers, route.needs))
    });
    router
        .fallback(async || Problem::not_found())
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

/// Router for the route that needs no token.
pub(crate) fn public() -> Router {
    Router::new()
        .route(&format!("{BASE}{PUBLIC}"), get(describe))
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

async fn describe() -> Response {
    match description().to_json() {
        Ok(json) => ([(CONTENT_TYPE, "application/json")], json).into_response(),
        Err(error) => {
            tracing::error!(%error, "could not serialize the API description");
            Problem::failed(StatusCode::INTERNAL_SERVER_ERROR).into_response()
        }
    }
}

impl Route {
    fn path(&self) -> &str {
        let path = self.paths.paths.keys().next();
        path.expect("`#[utoipa::path]` requires a path")
    }

    /// Method, path and role of each handler.
    fn infos(&self) -> Vec<RouteInfo> {
        let path = self.path();
        let item = &self.paths.paths[path];
        let methods = [
            ("GET", item.get.is_some()),
            ("POST", item.post.is_some()),
            ("PUT", item.put.is_some()),
            ("DELETE", item.delete.is_some()),
        ];
        let present = methods.into_iter().filter(|(_, is_present)| *is_present);
        let info = |(method, _)| RouteInfo {
            method,
            path: path.to_owned(),
            needs: self.needs,
        };
        present.map(info).collect()
    }
}

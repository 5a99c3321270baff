//! Turns each administrative operation that declares a route into an HTTP endpoint.

use std::collections::BTreeMap;

use axum::{
    body::Body,
    http::{
        HeaderValue, StatusCode,
        header::{CONTENT_TYPE, LOCATION},
    },
    response::{IntoResponse, Response},
};
use futures_util::future::BoxFuture;
use ops::{Actor, Download, Effect, JsonOperation, Operation, OperationTable, Permission, Route, Services, Success};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use utoipa::{
    ToSchema,
    openapi::{RefOr, Schema},
};

use crate::{
    expand_path,
    fields::RequestSchema,
    problem::Problem,
    request::{Values, parse},
};

/// Adds every operation that has a route to `table`. The REST API and the CLI are both generated from this list.
pub fn declare(table: &mut impl OperationTable) {
    ops::declare(table);
    import::declare(table);
    backup::operations::declare(table);
    certificates::declare(table);
}

/// A type-erased operation exposed through the REST API.
pub struct Endpoint {
    /// Method and path.
    pub route: Route,
    /// Permission required to call the endpoint.
    pub permission: Permission,
    /// Side effects that the operation declares, published as `x-effects` in the OpenAPI document.
    pub(crate) effects: &'static [Effect],
    pub(crate) request: RequestSchema,
    pub(crate) content: Content,
    /// Parses the request values, calls the operation and builds the response.
    pub(crate) run: for<'a> fn(&'a Services, &'a Actor, Values) -> BoxFuture<'a, Result<Response, Problem>>,
}

/// The body of a successful response.
pub(crate) enum Content {
    None,
    /// JSON, with the name of its schema.
    Json(String),
    /// A file of this media type.
    File(&'static str),
}

/// Schemas keyed by name.
pub(crate) type Schemas = BTreeMap<String, RefOr<Schema>>;

/// All endpoints, and the schemas that they refer to.
#[derive(Default)]
pub(crate) struct Endpoints {
    pub(crate) all: Vec<Endpoint>,
    pub(crate) schemas: Schemas,
}

impl Endpoints {
    pub(crate) fn new() -> Self {
        let mut endpoints = Self::default();
        declare(&mut endpoints);
        endpoints
    }

    /// Registers the schema for `T` and all types it references.
    pub(crate) fn add_schema<T: ToSchema>(&mut self) {
        let schema = self.register_dependencies::<T>();
        self.schemas.insert(T::name().into_owned(), schema);
    }

    /// Registers the schemas that `T` references, and returns the schema for `T` itself.
    fn register_dependencies<T: ToSchema>(&mut self) -> RefOr<Schema> {
        let mut dependencies = Vec::new();
        T::schemas(&mut dependencies);
        self.schemas.extend(dependencies);
        T::schema()
    }
}

impl OperationTable for Endpoints {
    fn add<O: JsonOperation>(&mut self) {
        let request = self.register_dependencies::<O>();
        let name = O::Output::name().into_owned();
        let content = if is_empty::<O::Output>() {
            Content::None
        } else {
            self.add_schema::<O::Output>();
            Content::Json(name)
        };
        self.all.push(Endpoint {
            route: O::ROUTE,
            permission: O::PERMISSION,
            effects: O::EFFECTS,
            request: RequestSchema::new(&request, &self.schemas),
            content,
            run: |services, actor, values| {
                Box::pin(async move { respond(O::ROUTE, &services.call(actor, parse::<O>(values)?).await?) })
            },
        });
    }

    fn add_download<O>(&mut self, media_type: &'static str)
    where
        O: Operation<Output = Download> + DeserializeOwned + ToSchema,
    {
        let request = self.register_dependencies::<O>();
        self.all.push(Endpoint {
            route: O::ROUTE,
            permission: O::PERMISSION,
            effects: O::EFFECTS,
            request: RequestSchema::new(&request, &self.schemas),
            content: Content::File(media_type),
            run: |services, actor, values| {
                Box::pin(async move {
                    let download = services.call(actor, parse::<O>(values)?).await?;
                    Ok(Body::from_stream(download).into_response())
                })
            },
        });
    }
}

impl Content {
    /// Sets the content headers on a successful response.
    pub(crate) fn set_headers(&self, mut response: Response) -> Response {
        let media_type = match self {
            Self::None => return response,
            Self::Json(_) => "application/json",
            Self::File(media_type) => media_type,
        };
        if media_type == "text/event-stream" {
            // Stop nginx from buffering the events.
            response
                .headers_mut()
                .insert("x-accel-buffering", HeaderValue::from_static("no"));
        }
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        response
    }
}

/// Returns whether `T` carries no data, like `()`.
const fn is_empty<T>() -> bool {
    size_of::<T>() == 0
}

fn respond<T: Serialize>(route: Route, output: &T) -> Result<Response, Problem> {
    if is_empty::<T>() {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let json = serde_json::to_vec(output).map_err(|error| {
        tracing::error!(%error, "failed to serialize response");
        Problem::server_error(StatusCode::INTERNAL_SERVER_ERROR)
    })?;
    Ok(with_status(route.success, json))
}

fn with_status(success: Success, json: Vec<u8>) -> Response {
    let fields = || serde_json::from_slice::<Value>(&json).unwrap_or_default();
    let (status, location) = match success {
        Success::Created(path) => (StatusCode::CREATED, expand_path(path, &fields())),
        Success::AcceptedIf(field) if fields()[field].is_null() => (StatusCode::OK, None),
        Success::Accepted | Success::AcceptedIf(_) => (StatusCode::ACCEPTED, None),
        Success::Done => (StatusCode::OK, None),
    };
    (status, location.map(|path| [(LOCATION, path)]), json).into_response()
}

//! The mapping from an operation to its REST endpoint.

use base::aliases::NameKind;

/// An operation's HTTP method and path, and the shape of its request and response.
///
/// A `{name}` segment binds a request field, as in `/rooms/{room}`. The remaining fields go in the query string, or in
/// the [body](Route::body) if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The HTTP method.
    pub method: Method,
    /// The path relative to `/api/v1`. Empty if the operation is not exposed over REST.
    pub path: &'static str,
    /// The JSON request body, if any.
    pub body: Option<Body>,
    /// Fields that stay in the query string even though there is a body.
    pub query: &'static [&'static str],
    /// A `(header, field)` pair: the header may be sent instead of the field.
    pub header: Option<(&'static str, &'static str)>,
    /// The status of a successful response.
    pub success: Success,
    /// Whether the route is restricted to local users on the server's machine.
    pub is_local: bool,
    /// The field that accepts deprecated names, as declared with [`Route::aliases`].
    pub aliased_field: Option<(NameKind, &'static str)>,
}

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Reads a resource.
    Get,
    /// Creates a resource or starts an action.
    Post,
    /// Creates or replaces a resource.
    Put,
    /// Deletes a resource.
    Delete,
}

/// The JSON body of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Body {
    /// Schema name in the OpenAPI description.
    pub schema: &'static str,
    /// Whether the body may be omitted.
    pub is_optional: bool,
}

/// The status of a successful response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Success {
    /// 200, or 204 if the result is `()`.
    Done,
    /// 201, with this path as `Location`. Each `{name}` segment is filled in from the result.
    Created(&'static str),
    /// 202: processing continues in the background.
    Accepted,
    /// 202 if this result field is set, otherwise 200.
    AcceptedIf(&'static str),
}

impl Route {
    /// Marks an operation as not exposed over REST.
    pub const NONE: Self = Self::get("");

    /// Creates a `GET` route.
    #[must_use]
    pub const fn get(path: &'static str) -> Self {
        Self::new(Method::Get, path)
    }

    /// Creates a `POST` route.
    #[must_use]
    pub const fn post(path: &'static str) -> Self {
        Self::new(Method::Post, path)
    }

    /// Creates a `PUT` route.
    #[must_use]
    pub const fn put(path: &'static str) -> Self {
        Self::new(Method::Put, path)
    }

    /// Creates a `DELETE` route.
    #[must_use]
    pub const fn delete(path: &'static str) -> Self {
        Self::new(Method::Delete, path)
    }

    const fn new(method: Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            body: None,
            query: &[],
            header: None,
            success: Success::Done,
            is_local: false,
            aliased_field: None,
        }
    }

    /// Moves all non-path fields into a JSON body with the given schema name.
    ///
    /// A field named `body` is used as the entire body, which lets several operations share one body type.
    #[must_use]
    pub const fn body(self, schema: &'static str) -> Self {
        Self {
            body: Some(Body {
                schema,
                is_optional: false,
            }),
            ..self
        }
    }

    /// Like [`Route::body`], but the body may be omitted.
    #[must_use]
    pub const fn optional_body(self, schema: &'static str) -> Self {
        Self {
            body: Some(Body {
                schema,
                is_optional: true,
            }),
            ..self
        }
    }

    /// Keeps these fields in the query string instead of the body.
    #[must_use]
    pub const fn query(self, query: &'static [&'static str]) -> Self {
        Self { query, ..self }
    }

    /// Accepts a header as an alternative to a field. The header takes precedence if both are present.
    #[must_use]
    pub const fn header(self, name: &'static str, field: &'static str) -> Self {
        Self {
            header: Some((name, field)),
            ..self
        }
    }

    /// Sets the status of a successful response.
    #[must_use]
    pub const fn success(self, success: Success) -> Self {
        Self { success, ..self }
    }

    /// Rejects requests from the network, so that only the local CLI can use the route.
    #[must_use]
    pub const fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// Accepts deprecated names in `field`, which is either a name or a map keyed by name. Write a nested field as
    /// `body/settings`.
    #[must_use]
    pub const fn aliases(self, kind: NameKind, field: &'static str) -> Self {
        Self {
            aliased_field: Some((kind, field)),
            ..self
        }
    }

    /// Returns `true` for every method except `GET`.
    #[must_use]
    pub const fn is_mutating(self) -> bool {
        !matches!(self.method, Method::Get)
    }

    /// Returns the names of the path parameters, in order.
    pub fn path_fields(self) -> impl Iterator<Item = &'static str> {
        self.path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }

    /// Returns whether a request field belongs in the JSON body.
    #[must_use]
    pub fn is_body_field(self, field: &str) -> bool {
        self.body.is_some() && !self.query.contains(&field) && self.path_fields().all(|name| name != field)
    }
}

impl Method {
    /// Returns the uppercase method name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Delete => "DELETE",
        }
    }
}

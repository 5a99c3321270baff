//! The place of an operation in the REST API.

use base::aliases::NameKind;

/// Method and path of an operation, and the form of its request and response.
///
/// A name in braces is a field of the request: `/rooms/{room}`. The other fields are in the query, or in the
/// [body](Route::body) if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The path below `/api/v1`. Empty: the REST API does not have the operation.
    pub path: &'static str,
    /// The JSON body.
    pub body: Option<Body>,
    /// Fields that are in the query although there is a body.
    pub query: &'static [&'static str],
    /// A header that may be sent in place of a field: its name, and that of the field.
    pub header: Option<(&'static str, &'static str)>,
    /// The status of a successful response.
    pub success: Success,
    /// Whether only users of the server's machine may send the request.
    pub is_local: bool,
    /// The field that accepts deprecated names, as declared with [`Route::aliases`].
    pub aliased_field: Option<(NameKind, &'static str)>,
}

/// An HTTP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// Reads.
    Get,
    /// Creates or starts something.
    Post,
    /// Sets something.
    Put,
    /// Deletes something.
    Delete,
}

/// The JSON body of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Body {
    /// Name of its schema in the OpenAPI description.
    pub schema: &'static str,
    /// Whether it may be left out.
    pub is_optional: bool,
}

/// The status of a successful response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Success {
    /// 200, or 204 if the result is `()`.
    Done,
    /// 201, with this path as `Location`. A name in braces is a field of the result.
    Created(&'static str),
    /// 202: the work continues.
    Accepted,
    /// 202 if this field of the result is set, and 200 if not.
    AcceptedIf(&'static str),
}

impl Route {
    /// No route: the REST API does not have the operation.
    pub const NONE: Self = Self::get("");

    /// A route that reads.
    #[must_use]
    pub const fn get(path: &'static str) -> Self {
        Self::new(Method::Get, path)
    }

    /// A route that creates or starts something.
    #[must_use]
    pub const fn post(path: &'static str) -> Self {
        Self::new(Method::Post, path)
    }

    /// A route that sets something.
    #[must_use]
    pub const fn put(path: &'static str) -> Self {
        Self::new(Method::Put, path)
    }

    /// A route that deletes something.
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

    /// Puts the fields that are not in the path into a JSON body, whose schema has this name. A field called `body` is
    /// the whole body: so several operations can share its type.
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

    /// Like [`Route::body`], for a body that may be left out.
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

    /// Keeps these fields out of the body: they are in the query.
    #[must_use]
    pub const fn query(self, query: &'static [&'static str]) -> Self {
        Self { query, ..self }
    }

    /// Lets a header stand for a field. If a request has both, the header counts.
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

    /// Refuses requests over the network. Only the command line on the server can then send them.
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

    /// Whether the method is not `GET`.
    #[must_use]
    pub const fn is_change(self) -> bool {
        !matches!(self.method, Method::Get)
    }

    /// The names in braces, in their order.
    pub fn path_fields(self) -> impl Iterator<Item = &'static str> {
        self.path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
    }

    /// Whether this field of the request is in the JSON body.
    #[must_use]
    pub fn has_in_body(self, field: &str) -> bool {
        self.body.is_some() && !self.query.contains(&field) && self.path_fields().all(|name| name != field)
    }
}

impl Method {
    /// The name in HTTP.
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

//! A minimal REST API client and assertions on its responses.

use std::net::SocketAddr;

use serde_json::Value;

use crate::browser::{Browser, Response};

/// A client that authenticates with a bearer token. Request paths are relative to `/api/v1`.
pub(crate) struct ApiClient {
    pub(crate) address: SocketAddr,
    pub(super) authorization: String,
}

impl ApiClient {
    pub(crate) fn new(address: SocketAddr, token: &str) -> Self {
        Self {
            address,
            authorization: format!("Bearer {token}"),
        }
    }

    pub(crate) fn get(&self, path: &str) -> Response {
        self.send("GET", path, &[], "")
    }

    pub(crate) fn delete(&self, path: &str) -> Response {
        self.send("DELETE", path, &[], "")
    }

    pub(crate) fn put(&self, path: &str, body: &Value) -> Response {
        self.send("PUT", path, &[JSON], &body.to_string())
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Response {
        self.send("POST", path, &[JSON], &body.to_string())
    }

    /// Sends a request with the given headers plus `Authorization`.
    pub(crate) fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let token = [("Authorization", self.authorization.as_str())];
        let path = format!("/api/v1{path}");
        Browser::new(self.address).send(method, &path, &[&token, headers].concat(), body)
    }
}

pub(crate) const JSON: (&str, &str) = ("Content-Type", "application/json");

impl Response {
    /// Asserts the status code and, for errors, that the body is a JSON problem document.
    #[track_caller]
    pub(crate) fn is(&self, status: u16) -> &Self {
        assert_eq!(self.status, status, "{}", self.body);
        if status >= 400 {
            assert_eq!(self.header("content-type"), "application/problem+json", "{}", self.body);
            assert_eq!(self.json()["status"], status, "{}", self.body);
        }
        self
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {} {}", self.status, self.body))
    }
}

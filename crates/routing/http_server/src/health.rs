//! Liveness (`/healthz`) and readiness (`/readyz`) probes.
//!
//! Liveness only shows that the process responds. Readiness reports whether the node can accept clients and, if not,
//! why.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use axum::{
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};

use crate::MonitoringEndpoints;

/// Tracks the reasons this node should not receive new clients.
///
/// Each subsystem updates its own status, so a readiness probe does no work of its own.
#[derive(Debug, Default)]
pub struct Readiness {
    reasons: Mutex<BTreeMap<&'static str, Reason>>,
}

#[derive(Debug)]
struct Reason {
    text: String,
    accepts_clients: bool,
}

impl Readiness {
    /// Marks a subsystem as not ready, which fails the readiness probe.
    pub fn set_not_ready(&self, subsystem: &'static str, reason: impl Into<String>) {
        self.set(subsystem, reason.into(), false);
    }

    /// Marks a subsystem as degraded, which is reported but does not fail the readiness probe. Use this for problems
    /// that affect every node, where taking this one out of the load balancer's rotation would not help.
    pub fn set_degraded(&self, subsystem: &'static str, reason: impl Into<String>) {
        self.set(subsystem, reason.into(), true);
    }

    /// Clears any problem that a subsystem has reported.
    pub fn set_ready(&self, subsystem: &'static str) {
        self.lock().remove(subsystem);
    }

    /// Returns the current problems by subsystem. The map is empty if the node is ready.
    #[must_use]
    pub fn reasons(&self) -> BTreeMap<&'static str, String> {
        let reasons = self.lock();
        reasons
            .iter()
            .map(|(subsystem, reason)| (*subsystem, reason.text.clone()))
            .collect()
    }

    /// Returns whether the readiness probe passes, which it does even if subsystems are degraded.
    #[must_use]
    pub fn accepts_clients(&self) -> bool {
        self.lock().values().all(|reason| reason.accepts_clients)
    }

    fn set(&self, subsystem: &'static str, text: String, accepts_clients: bool) {
        self.lock().insert(subsystem, Reason { text, accepts_clients });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Reason>> {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn healthz() -> Response {
    json_response(StatusCode::OK, &json!({ "status": "ok" }))
}

pub(crate) async fn readyz(State(pages): State<MonitoringEndpoints>) -> Response {
    let reasons = pages.readiness.reasons();
    if reasons.is_empty() {
        return json_response(StatusCode::OK, &json!({ "status": "ready" }));
    }
    if pages.readiness.accepts_clients() {
        return json_response(StatusCode::OK, &json!({ "status": "degraded", "reasons": reasons }));
    }
    json_response(
        StatusCode::SERVICE_UNAVAILABLE,
        &json!({ "status": "not ready", "reasons": reasons }),
    )
}

fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

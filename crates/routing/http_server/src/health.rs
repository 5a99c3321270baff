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

use crate::MonitoringPages;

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
    takes_clients: bool,
}

impl Readiness {
    /// Marks a subsystem as not ready, which fails the readiness probe.
    pub fn set_not_ready(&self, part: &'static str, reason: impl Into<String>) {
        self.set(part, reason.into(), false);
    }

    /// Marks a subsystem as degraded. The node stays in the load balancer's rotation, because no other node would do
    /// better.
    pub fn set_degraded(&self, part: &'static str, reason: impl Into<String>) {
        self.set(part, reason.into(), true);
    }

    /// Clears any problem that a subsystem has reported.
    pub fn set_ready(&self, part: &'static str) {
        self.lock().remove(part);
    }

    /// Returns the current problems by subsystem. The map is empty if the node is ready.
    #[must_use]
    pub fn reasons(&self) -> BTreeMap<&'static str, String> {
        let reasons = self.lock();
        reasons.iter().map(|(part, it)| (*part, it.text.clone())).collect()
    }

    fn takes_clients(&self) -> bool {
        self.lock().values().all(|reason| reason.takes_clients)
    }

    fn set(&self, part: &'static str, text: String, takes_clients: bool) {
        self.lock().insert(part, Reason { text, takes_clients });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Reason>> {
        self.reasons.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) async fn healthz() -> Response {
    answer(StatusCode::OK, &json!({ "status": "ok" }))
}

pub(crate) async fn readyz(State(pages): State<MonitoringPages>) -> Response {
    let reasons = pages.readiness.reasons();
    if reasons.is_empty() {
        return answer(StatusCode::OK, &json!({ "status": "ready" }));
    }
    if pages.readiness.takes_clients() {
        return answer(StatusCode::OK, &json!({ "status": "degraded", "reasons": reasons }));
    }
    answer(
        StatusCode::SERVICE_UNAVAILABLE,
        &json!({ "status": "not ready", "reasons": reasons }),
    )
}

fn answer(status: StatusCode, body: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

//! Policy hooks: HTTP callbacks that let an external service allow or reject an action.

use std::{net::IpAddr, sync::Arc, time::Duration};

use auth::PolicyRejection;
use base::limits::{Bound, Budget, BudgetExceeded, Limit, Unit};
use clap::ValueEnum;
use hyper::StatusCode;
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use protocol::stream::is_xml_char;
use serde::{Deserialize, Serialize};
use storage::events::Content;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::{
    Action, HookSettings,
    endpoint::{Endpoint, status_error},
    loaded::Counters,
    policy::policy_rejection,
    settings::MAX_REJECTION_BYTES,
};

/// Maximum number of in-flight requests to a hook configured by a server owner. Each sender is limited to a quarter
/// of this.
const MAX_IN_FLIGHT: usize = 512;
/// The corresponding limit for a hook configured by the administrator of a single virtual host.
const MAX_HOST_IN_FLIGHT: usize = 64;
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

pub(crate) const REQUESTS: Limit = Limit {
    name: "hook_questions",
    subject: "In-flight requests per hook; a host administrator's hook gets one eighth",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(MAX_IN_FLIGHT)),
        ("account or remote domain", Bound::Fixed(MAX_IN_FLIGHT / 4)),
    ],
    when_exceeded: "A sender over its quota is rejected. Other requests are queued; time in the queue counts toward \
                    the timeout.",
};

/// The request sent to a policy hook. Fields that do not apply to the action are omitted.
#[derive(Debug, Serialize, ToSchema)]
pub struct HookRequest {
    /// The action being attempted.
    #[serde(rename = "type")]
    pub action: Action,
    /// JID of the acting user, or of the new account for a registration.
    pub from: String,
    /// JID of the recipient or room. When joining a room, the resource is the nickname.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// IP address of the user's client, if it is connected to this server.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub ip: Option<IpAddr>,
    /// Name of the client software, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub software: Option<String>,
    /// Entry point of a login: `xmpp`, `portal`, `console` or `api`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry_point: Option<&'static str>,
    /// SASL mechanism of an XMPP login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<&'static str>,
    /// The file being uploaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<HookFile>,
    /// The message content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<Content>,
}

/// A file that a user wants to upload, as described by the client.
#[derive(Debug, Serialize, ToSchema)]
pub struct HookFile {
    /// File name.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
}

/// A policy hook's response. An empty response with status 204 also allows the action.
#[derive(Debug, Deserialize, ToSchema)]
pub struct HookResponse {
    /// Whether to allow the action.
    pub decision: Decision,
    /// An explanation of up to 1000 bytes, shown to the user if the decision is `refuse`.
    pub text: Option<String>,
    /// A replacement message body, used if the decision is `allow`.
    pub body: Option<String>,
}

/// Whether an action is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "snake_case")]
#[schema(as = HookDecision)]
pub enum Decision {
    /// Allow the action.
    Allow,
    /// Reject the action with an error.
    #[serde(rename = "refuse")]
    #[value(name = "refuse")]
    Reject,
}

/// An active policy hook.
pub(crate) struct Hook {
    name: String,
    endpoint: Endpoint,
    timeout: Duration,
    on_failure: Decision,
    in_flight: Budget<String>,
    counters: Arc<Counters>,
}

impl Hook {
    pub(crate) fn new(
        stored: &storage::Integration,
        settings: &HookSettings,
        endpoint: Endpoint,
        counters: Arc<Counters>,
    ) -> Self {
        let total = if stored.is_set_by_owner {
            MAX_IN_FLIGHT
        } else {
            MAX_HOST_IN_FLIGHT
        };
        Self {
            name: stored.name.clone(),
            endpoint,
            timeout: Duration::from_millis(settings.timeout_ms.into()),
            on_failure: settings.on_failure,
            in_flight: Budget::new(&REQUESTS, total, total / 4),
            counters,
        }
    }

    /// Calls the hook and returns the replacement message body, if any. `origin` identifies the sender whose quota of
    /// in-flight requests is charged, such as an account or a remote domain.
    pub(crate) async fn call(&self, payload: &HookRequest, origin: &str) -> Result<Option<String>, PolicyRejection> {
        let permit = match self.in_flight.try_acquire(origin.to_owned(), 1) {
            // Falling back to `on_failure` here would let a sender bypass the hook by flooding it.
            Err(BudgetExceeded::Quota) => {
                return Err(temporary_rejection(
                    "too many of your requests are waiting to be checked; try again later",
                ));
            }
            permit => permit.ok(),
        };

        self.counters.add_hit();
        let response = timeout(self.timeout, async {
            let _permit = match permit {
                Some(permit) => permit,
                None => self.in_flight.acquire(origin.to_owned(), 1).await,
            };
            self.fetch(payload).await
        });
        let timed_out = || text!("no response within {millis} ms", millis = self.timeout.as_millis());
        match response.await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(response) if response.decision == Decision::Allow => Ok(response.body),
            Ok(response) => Err(policy_rejection(&response.text.unwrap_or_default())),
            Err(reason) => self.handle_failure(reason),
        }
    }

    async fn fetch(&self, payload: &HookRequest) -> Result<HookResponse, Text> {
        let body = serde_json::to_string(payload).map_err(Text::untranslated)?;
        let request = self.endpoint.request(&base::random::hex_id(), body)?;
        let response = self
            .endpoint
            .client
            .fetch(request, self.timeout * 2, MAX_RESPONSE_BYTES)
            .await;
        let response = response.map_err(|error| error.text())?;
        parse_response(response.status(), response.body())
    }

    fn handle_failure(&self, reason: Text) -> Result<Option<String>, PolicyRejection> {
        base::metrics::HOOK_FAILURES.increment();
        tracing::debug!(target: "events", hook = self.name, error = reason.to_string(), "hook failed");
        self.counters.add_failure(Timestamp::now(), reason);
        match self.on_failure {
            Decision::Allow => Ok(None),
            Decision::Reject => Err(temporary_rejection(
                "your request cannot be checked right now; try again later",
            )),
        }
    }
}

fn temporary_rejection(text: &str) -> PolicyRejection {
    PolicyRejection {
        is_temporary: true,
        ..policy_rejection(text)
    }
}

/// Parses a hook's response. Errors never quote the body. Otherwise, an administrator could point a hook at any URL
/// that this server can reach and read the response from the error message.
fn parse_response(status: StatusCode, body: &[u8]) -> Result<HookResponse, Text> {
    let body = match status {
        StatusCode::NO_CONTENT => br#"{"decision":"allow"}"#,
        _ if status.is_success() => body,
        _ => return Err(status_error(status)),
    };
    let response = body
        .trim_ascii_start()
        .starts_with(b"{")
        .then(|| serde_json::from_slice::<HookResponse>(body).ok());
    let mut response = response
        .flatten()
        .ok_or(text!("the response is not a JSON object with a valid decision"))?;
    // Sanitize the text instead of failing, so that the rejection still takes effect.
    if let Some(text) = &mut response.text {
        text.retain(is_xml_char);
        text.truncate(text.floor_char_boundary(MAX_REJECTION_BYTES));
    }
    if let Some(body) = &mut response.body {
        body.retain(is_xml_char);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_well_formed_response_yields_decision() {
        for (status, body, decision) in [
            (204, "", Some(Decision::Allow)),
            (200, r#"{"decision":"allow","more":1}"#, Some(Decision::Allow)),
            (
                200,
                r#"{"decision":"refuse","text":"no\u0000"}"#,
                Some(Decision::Reject),
            ),
            (200, "", None),
            (200, "{}", None),
            (200, r#"["allow",null,null]"#, None),
            (200, r#"{"decision":"maybe"}"#, None),
            (302, r#"{"decision":"allow"}"#, None),
            (500, r#"{"decision":"allow"}"#, None),
        ] {
            let response = parse_response(StatusCode::from_u16(status).unwrap(), body.as_bytes()).ok();
            assert_eq!(
                response.as_ref().map(|parsed| parsed.decision),
                decision,
                "{status} {body}"
            );
            assert!(response.and_then(|parsed| parsed.text).is_none_or(|text| text == "no"));
        }
    }
}

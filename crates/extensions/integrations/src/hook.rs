//! Policy hooks: HTTP callbacks that let an external service allow or reject an action.

use std::{net::IpAddr, sync::Arc, time::Duration};

use auth::Refusal;
use base::limits::{Bound, Budget, Full, Limit, Unit};
use clap::ValueEnum;
use hyper::StatusCode;
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use protocol::stream::is_character;
use serde::{Deserialize, Serialize};
use storage::events::Content;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::{
    Action, HookSettings,
    endpoint::{Endpoint, wrong_status},
    loaded::Counts,
    policy::refusal,
    settings::REFUSAL_BYTES_MAX,
};

/// Maximum number of in-flight requests to a hook configured by an owner. Each sender may use a quarter.
const OPEN_MAX: usize = 512;
/// The corresponding limit for a hook configured by a host administrator.
const OPEN_OF_HOST_MAX: usize = 64;
const ANSWER_BYTES_MAX: usize = 256 * 1024;

pub(crate) const QUESTIONS: Limit = Limit {
    name: "hook_questions",
    subject: "In-flight requests per hook; a host administrator's hook gets one eighth",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(OPEN_MAX)),
        ("account or remote domain", Bound::Fixed(OPEN_MAX / 4)),
    ],
    excess: "A sender over its quota is rejected. Other requests are queued, which counts toward their timeout.",
};

/// The request sent to a policy hook. Fields that do not apply to the action are omitted.
#[derive(Debug, Serialize, ToSchema)]
pub struct HookQuestion {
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
pub struct HookAnswer {
    /// Whether to allow the action.
    pub decision: Decision,
    /// With `refuse`: an explanation shown to the user, up to 1000 bytes.
    pub text: Option<String>,
    /// With `allow`: a replacement message body.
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
    Refuse,
}

/// An active policy hook.
pub(crate) struct Hook {
    name: String,
    endpoint: Endpoint,
    timeout: Duration,
    on_failure: Decision,
    open: Budget<String>,
    counts: Arc<Counts>,
}

impl Hook {
    pub(crate) fn new(
        stored: &storage::Integration,
        settings: &HookSettings,
        endpoint: Endpoint,
        counts: Arc<Counts>,
    ) -> Self {
        let total = if stored.is_of_owner { OPEN_MAX } else { OPEN_OF_HOST_MAX };
        Self {
            name: stored.name.clone(),
            endpoint,
            timeout: Duration::from_millis(settings.timeout_ms.into()),
            on_failure: settings.on_failure,
            open: Budget::new(&QUESTIONS, total, total / 4),
            counts,
        }
    }

    /// Calls the hook, charging the request to the sender `origin`. Returns the replacement message body, if any.
    pub(crate) async fn ask(&self, question: &HookQuestion, origin: &str) -> Result<Option<String>, Refusal> {
        let permit = match self.open.try_take(origin.to_owned(), 1) {
            // Falling back to `on_failure` here would let a sender bypass the hook by flooding it.
            Err(Full::Share) => {
                return Err(try_later(
                    "too many of your requests are waiting to be checked; try again later",
                ));
            }
            permit => permit.ok(),
        };

        self.counts.add_hit();
        let answer = timeout(self.timeout, async {
            let _permit = match permit {
                Some(permit) => permit,
                None => self.open.take(origin.to_owned(), 1).await,
            };
            self.fetch(question).await
        });
        let too_late = || text!("no response within {millis} ms", millis = self.timeout.as_millis());
        match answer.await.unwrap_or_else(|_| Err(too_late())) {
            Ok(answer) if answer.decision == Decision::Allow => Ok(answer.body),
            Ok(answer) => Err(refusal(&answer.text.unwrap_or_default())),
            Err(why) => self.fail(why),
        }
    }

    async fn fetch(&self, question: &HookQuestion) -> Result<HookAnswer, Text> {
        let body = serde_json::to_string(question).map_err(Text::untranslated)?;
        let request = self.endpoint.request(&base::random::hex_id(), body)?;
        let response = self
            .endpoint
            .client
            .fetch(request, self.timeout * 2, ANSWER_BYTES_MAX)
            .await;
        let response = response.map_err(|error| error.text())?;
        read_answer(response.status(), response.body())
    }

    fn fail(&self, why: Text) -> Result<Option<String>, Refusal> {
        base::metrics::HOOK_FAILURES.increment();
        tracing::debug!(target: "events", hook = self.name, why = why.to_string(), "a hook has failed");
        self.counts.add_failure(Timestamp::now(), why);
        match self.on_failure {
            Decision::Allow => Ok(None),
            Decision::Refuse => Err(try_later("your request cannot be checked right now; try again later")),
        }
    }
}

fn try_later(text: &str) -> Refusal {
    Refusal {
        is_temporary: true,
        ..refusal(text)
    }
}

/// Parses a hook's response. Errors never echo the body, so that administrators cannot use a hook to read third-party
/// pages.
fn read_answer(status: StatusCode, body: &[u8]) -> Result<HookAnswer, Text> {
    let body = match status {
        StatusCode::NO_CONTENT => br#"{"decision":"allow"}"#,
        _ if status.is_success() => body,
        _ => return Err(wrong_status(status)),
    };
    let answer = body
        .trim_ascii_start()
        .starts_with(b"{")
        .then(|| serde_json::from_slice::<HookAnswer>(body).ok());
    let mut answer = answer
        .flatten()
        .ok_or(text!("the response is not a JSON object with a valid decision"))?;
    // Sanitize the text instead of failing, so that the rejection still takes effect.
    if let Some(text) = &mut answer.text {
        text.retain(is_character);
        text.truncate(text.floor_char_boundary(REFUSAL_BYTES_MAX));
    }
    if let Some(body) = &mut answer.body {
        body.retain(is_character);
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_a_clear_answer_decides() {
        for (status, body, decision) in [
            (204, "", Some(Decision::Allow)),
            (200, r#"{"decision":"allow","more":1}"#, Some(Decision::Allow)),
            (
                200,
                r#"{"decision":"refuse","text":"no\u0000"}"#,
                Some(Decision::Refuse),
            ),
            (200, "", None),
            (200, "{}", None),
            (200, r#"["allow",null,null]"#, None),
            (200, r#"{"decision":"maybe"}"#, None),
            (302, r#"{"decision":"allow"}"#, None),
            (500, r#"{"decision":"allow"}"#, None),
        ] {
            let answer = read_answer(StatusCode::from_u16(status).unwrap(), body.as_bytes()).ok();
            assert_eq!(answer.as_ref().map(|it| it.decision), decision, "{status} {body}");
            assert!(answer.and_then(|it| it.text).is_none_or(|text| text == "no"));
        }
    }
}

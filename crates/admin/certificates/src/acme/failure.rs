//! Converts ACME errors into messages for administrators.

use std::time::Duration;

use i18n::{Text, text};
use instant_acme::{Error, Problem, Subproblem};

/// A failed ACME request or order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) kind: FailureKind,
    /// A sentence fragment that explains the failure, quoting the CA where possible.
    pub(super) reason: Text,
    /// Delay requested by the CA (`Retry-After`, RFC 8555 §6.6).
    pub(super) retry_after: Option<Duration>,
    /// DNS names that the CA rejected or could not validate, if it identified them.
    pub(super) names: Vec<String>,
}

/// Distinguishes failures that need special handling.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    Other,
    /// The CA no longer recognizes the account.
    NoAccount,
}

/// Prefix of ACME problem types (RFC 8555 §6.7).
const TYPE_PREFIX: &str = "urn:ietf:params:acme:error:";
/// Reasons are stored and displayed, so they are truncated to this length.
const MAX_REASON_CHARS: usize = 800;

impl Failure {
    /// Creates a generic failure from an untranslated sentence fragment.
    pub(super) fn new(message: impl Into<String>) -> Self {
        let message: String = message.into();
        Self::translatable(Text::untranslated(message))
    }

    /// Like [`Self::new`], but for Hearth's own messages. A message that has to be truncated loses its translation.
    pub(super) fn translatable(message: Text) -> Self {
        let english = message.to_string();
        let sanitized = sanitize(&english);
        Self {
            kind: FailureKind::Other,
            reason: if sanitized == english {
                message
            } else {
                Text::untranslated(sanitized)
            },
            retry_after: None,
            names: Vec::new(),
        }
    }

    pub(super) fn timed_out() -> Self {
        Self::translatable(text!("timed out waiting for the CA"))
    }

    pub(super) fn from_problem(problem: &Problem) -> Self {
        let kind = match problem
            .r#type
            .as_deref()
            .and_then(|kind| kind.strip_prefix(TYPE_PREFIX))
        {
            Some("accountDoesNotExist") => FailureKind::NoAccount,
            _ => FailureKind::Other,
        };
        let names = problem.subproblems.iter().filter_map(|part| part.identifier.as_ref());
        Self {
            kind,
            names: names.map(|name| name.authorized(false).to_string()).collect(),
            ..Self::new(describe(problem))
        }
    }

    /// Creates the failure for an order in which the given names failed validation.
    pub(super) fn from_rejected_names(rejected: &[(String, Problem)]) -> Self {
        if rejected.is_empty() {
            return Self::translatable(text!("the CA rejected the order without giving a reason"));
        }
        let reasons = rejected
            .iter()
            .map(|(name, problem)| format!("{name}: {}", describe(problem)));
        Self {
            names: rejected.iter().map(|(name, _)| name.clone()).collect(),
            ..Self::new(reasons.collect::<Vec<_>>().join("; "))
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Api(problem) => Self::from_problem(problem),
            Error::Timeout(_) => Self::timed_out(),
            Error::Json(error) => Self::translatable(text!("the response is not valid ACME (RFC 8555): {error}")),
            Error::Other(other) => {
                let mut message = other.to_string();
                let mut cause = other.source();
                while let Some(error) = cause {
                    message += &format!(": {error}");
                    cause = error.source();
                }
                Self::new(message)
            }
            other => Self::new(other.to_string()),
        }
    }
}

/// Formats a problem document: `rateLimited: too many certificates already issued (example.org: …)`
fn describe(problem: &Problem) -> String {
    let reason = format_reason(problem.r#type.as_deref(), problem.detail.as_deref());
    let mut text = reason.unwrap_or_else(|| "the CA gave no reason".to_owned());
    let parts: Vec<String> = problem.subproblems.iter().filter_map(describe_subproblem).collect();
    if !parts.is_empty() {
        text += &format!(" ({})", parts.join("; "));
    }
    text
}

/// Formats a per-identifier subproblem (RFC 8555 §6.7.1).
fn describe_subproblem(problem: &Subproblem) -> Option<String> {
    let reason = format_reason(problem.r#type.as_deref(), problem.detail.as_deref())?;
    Some(match &problem.identifier {
        Some(identifier) => format!("{}: {reason}", identifier.authorized(false)),
        None => reason,
    })
}

/// Joins a problem's type and detail. Returns `None` if both are empty.
fn format_reason(kind: Option<&str>, detail: Option<&str>) -> Option<String> {
    let kind = kind.unwrap_or_default();
    let kind = kind.strip_prefix(TYPE_PREFIX).unwrap_or(kind);
    let detail = detail.unwrap_or_default().trim_end_matches('.');
    match (kind, detail) {
        ("", "") => None,
        (only, "") | ("", only) => Some(only.to_owned()),
        (kind, detail) => Some(format!("{kind}: {detail}")),
    }
}

/// Replaces control characters with spaces and truncates the result.
fn sanitize(reason: &str) -> String {
    let mut text: String = reason
        .chars()
        .map(|ch| if ch.is_control() { ' ' } else { ch })
        .take(MAX_REASON_CHARS)
        .collect();
    if text.len() < reason.len() {
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(problem: &str, kind: FailureKind, expected_reason: &str) {
        let problem: Problem = serde_json::from_str(problem).expect("a problem document");
        let failure = Failure::from_problem(&problem);
        assert_eq!(
            (failure.kind, failure.reason.to_string().as_str()),
            (kind, expected_reason)
        );
    }

    #[test]
    fn failure_quotes_ca_message() {
        check(
            r#"{"type":"urn:ietf:params:acme:error:dns","detail":"no A record for x.test."}"#,
            FailureKind::Other,
            "dns: no A record for x.test",
        );
        check(
            r#"{"type":"urn:ietf:params:acme:error:accountDoesNotExist"}"#,
            FailureKind::NoAccount,
            "accountDoesNotExist",
        );
        check(
            r#"{"detail":"bad","subproblems":[{"detail":"one"},{"detail":"two"}]}"#,
            FailureKind::Other,
            "bad (one; two)",
        );
        check(
            r#"{"detail":"two names","subproblems":[
                {"type":"urn:ietf:params:acme:error:caa","identifier":{"type":"dns","value":"a.test"}},
                {"type":"urn:ietf:params:acme:error:dns","detail":"none.","identifier":{"type":"dns","value":"b.test"}}]}"#,
            FailureKind::Other,
            "two names (a.test: caa; b.test: dns: none)",
        );
        check("{}", FailureKind::Other, "the CA gave no reason");
        let long = Failure::new("ä\n".repeat(1000)).reason.to_string();
        assert!(long.chars().count() == MAX_REASON_CHARS + 1 && !long.contains('\n'));
    }
}

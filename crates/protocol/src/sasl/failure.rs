//! SASL failures (RFC 6120 §6.5).

use std::borrow::Cow;
use std::fmt;

use crate::{Element, ns};

macro_rules! conditions {
    ($($variant:ident $text:literal,)+) => {
        /// A defined SASL failure condition (RFC 6120 §6.5).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "defined in the RFC")]
        pub enum FailureCondition { $($variant,)+ }

        impl FailureCondition {
            /// All conditions, in RFC order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the condition's element name.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

conditions! {
    Aborted "aborted",
    AccountDisabled "account-disabled",
    CredentialsExpired "credentials-expired",
    EncryptionRequired "encryption-required",
    IncorrectEncoding "incorrect-encoding",
    InvalidAuthzid "invalid-authzid",
    InvalidMechanism "invalid-mechanism",
    MalformedRequest "malformed-request",
    MechanismTooWeak "mechanism-too-weak",
    NotAuthorized "not-authorized",
    TemporaryAuthFailure "temporary-auth-failure",
}

/// An authentication failure, as reported to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Defined condition.
    pub condition: FailureCondition,
    /// Human-readable description.
    pub text: Option<Cow<'static, str>>,
}

impl Failure {
    /// Creates a failure with a human-readable description.
    pub fn new(condition: FailureCondition, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            condition,
            text: Some(text.into()),
        }
    }

    /// Creates a `malformed-request` failure, for a message that violates the mechanism's grammar.
    pub fn malformed(text: &'static str) -> Self {
        Self::new(FailureCondition::MalformedRequest, text)
    }

    /// Creates a `not-authorized` failure, for an incorrect username, password or proof. It carries no description, so
    /// an attacker cannot tell which was wrong.
    #[must_use]
    pub const fn not_authorized() -> Self {
        Self {
            condition: FailureCondition::NotAuthorized,
            text: None,
        }
    }

    /// Builds the SASL `<failure/>` element (RFC 6120 §6.5).
    #[must_use]
    pub fn to_sasl(&self) -> Element {
        self.element(ns::SASL)
    }

    /// Builds the SASL2 `<failure/>` element (XEP-0388 §2.6.2). The condition stays in the SASL namespace.
    #[must_use]
    pub fn to_sasl2(&self) -> Element {
        self.element(ns::SASL2)
    }

    fn element(&self, namespace: &str) -> Element {
        let failure = Element::new("failure", namespace).child(Element::new(self.condition.as_str(), ns::SASL));
        match &self.text {
            Some(text) => failure.child(Element::new("text", namespace).text(text)),
            None => failure,
        }
    }
}

impl From<FailureCondition> for Failure {
    fn from(condition: FailureCondition) -> Self {
        Self { condition, text: None }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.text {
            Some(text) => write!(f, "{}: {text}", self.condition.as_str()),
            None => f.write_str(self.condition.as_str()),
        }
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_uses_sasl_namespace_and_text_uses_profile_namespace() {
        let failure = Failure::new(FailureCondition::AccountDisabled, "ask the operator");
        for (element, namespace) in [(failure.to_sasl(), ns::SASL), (failure.to_sasl2(), ns::SASL2)] {
            let expected = Element::new("failure", namespace)
                .child(Element::new("account-disabled", ns::SASL))
                .child(Element::new("text", namespace).text("ask the operator"));
            assert_eq!(element, expected);
        }
        let without_text = Failure::not_authorized().to_sasl();
        assert_eq!(
            without_text,
            Element::new("failure", ns::SASL).child(Element::new("not-authorized", ns::SASL))
        );
    }

    #[test]
    fn all_rfc_conditions_are_defined() {
        let names: Vec<_> = FailureCondition::ALL
            .iter()
            .map(|condition| condition.as_str())
            .collect();
        assert_eq!(names.len(), 11);
        assert!(
            names.is_sorted(),
            "conditions should be in alphabetical order, as in the RFC: {names:?}"
        );
    }
}

//! Stanza errors (RFC 6120 §8.3) and stream errors (RFC 6120 §4.9).

use std::borrow::Cow;

use crate::{Child, Element, Jid, Stanza, ns};

/// The type of a stanza error, which tells the recipient how to recover (RFC 6120 §8.3.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorType {
    /// Retry after providing credentials.
    Auth,
    /// Do not retry: the error cannot be remedied.
    Cancel,
    /// Proceed: the condition was only a warning.
    Continue,
    /// Retry after changing the data sent.
    Modify,
    /// Retry after waiting: the error is temporary.
    Wait,
}

impl ErrorType {
    const ALL: &[Self] = &[Self::Auth, Self::Cancel, Self::Continue, Self::Modify, Self::Wait];

    /// Returns the value of the `type` attribute.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Cancel => "cancel",
            Self::Continue => "continue",
            Self::Modify => "modify",
            Self::Wait => "wait",
        }
    }
}

macro_rules! conditions {
    ($(#[$doc:meta])* $name:ident { $($variant:ident $text:literal $(=> $default:ident)?,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[allow(missing_docs, reason = "defined in the RFC")]
        pub enum $name { $($variant,)+ }

        impl $name {
            /// All conditions, in RFC order.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the condition's element name.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
        conditions!(@default $name { $($variant $(=> $default)?,)+ });
    };
    (@default $name:ident { $($variant:ident => $default:ident,)+ }) => {
        impl $name {
            /// Returns the error type that the RFC recommends for this condition.
            #[must_use]
            pub fn default_type(self) -> ErrorType {
                match self { $(Self::$variant => ErrorType::$default,)+ }
            }
        }
    };
    (@default $name:ident { $($variant:ident,)+ }) => {};
}

conditions! {
    /// A defined stanza error condition (RFC 6120 §8.3.3).
    Condition {
        BadRequest "bad-request" => Modify,
        Conflict "conflict" => Cancel,
        FeatureNotImplemented "feature-not-implemented" => Cancel,
        Forbidden "forbidden" => Auth,
        Gone "gone" => Cancel,
        InternalServerError "internal-server-error" => Cancel,
        ItemNotFound "item-not-found" => Cancel,
        JidMalformed "jid-malformed" => Modify,
        NotAcceptable "not-acceptable" => Modify,
        NotAllowed "not-allowed" => Cancel,
        NotAuthorized "not-authorized" => Auth,
        PolicyViolation "policy-violation" => Modify,
        RecipientUnavailable "recipient-unavailable" => Wait,
        Redirect "redirect" => Modify,
        RegistrationRequired "registration-required" => Auth,
        RemoteServerNotFound "remote-server-not-found" => Cancel,
        RemoteServerTimeout "remote-server-timeout" => Wait,
        ResourceConstraint "resource-constraint" => Wait,
        ServiceUnavailable "service-unavailable" => Cancel,
        SubscriptionRequired "subscription-required" => Auth,
        UndefinedCondition "undefined-condition" => Cancel,
        UnexpectedRequest "unexpected-request" => Wait,
    }
}

impl Condition {
    /// Returns the numeric error code that predates XMPP 1.0 (XEP-0086 §3).
    #[must_use]
    pub fn legacy_code(self) -> u16 {
        match self {
            Self::Gone | Self::Redirect => 302,
            // `policy-violation` is newer than the XEP. Like the other conditions here, it blames the request.
            Self::BadRequest | Self::JidMalformed | Self::UnexpectedRequest | Self::PolicyViolation => 400,
            Self::NotAuthorized => 401,
            Self::Forbidden => 403,
            Self::ItemNotFound | Self::RecipientUnavailable | Self::RemoteServerNotFound => 404,
            Self::NotAllowed => 405,
            Self::NotAcceptable => 406,
            Self::RegistrationRequired | Self::SubscriptionRequired => 407,
            Self::Conflict => 409,
            Self::InternalServerError | Self::ResourceConstraint | Self::UndefinedCondition => 500,
            Self::FeatureNotImplemented => 501,
            Self::ServiceUnavailable => 503,
            Self::RemoteServerTimeout => 504,
        }
    }
}

conditions! {
    /// A defined stream error condition (RFC 6120 §4.9.3).
    StreamCondition {
        BadFormat "bad-format",
        BadNamespacePrefix "bad-namespace-prefix",
        Conflict "conflict",
        ConnectionTimeout "connection-timeout",
        HostGone "host-gone",
        HostUnknown "host-unknown",
        ImproperAddressing "improper-addressing",
        InternalServerError "internal-server-error",
        InvalidFrom "invalid-from",
        InvalidNamespace "invalid-namespace",
        InvalidXml "invalid-xml",
        NotAuthorized "not-authorized",
        NotWellFormed "not-well-formed",
        PolicyViolation "policy-violation",
        RemoteConnectionFailed "remote-connection-failed",
        Reset "reset",
        ResourceConstraint "resource-constraint",
        RestrictedXml "restricted-xml",
        SeeOtherHost "see-other-host",
        SystemShutdown "system-shutdown",
        UndefinedCondition "undefined-condition",
        UnsupportedEncoding "unsupported-encoding",
        UnsupportedFeature "unsupported-feature",
        UnsupportedStanzaType "unsupported-stanza-type",
        UnsupportedVersion "unsupported-version",
    }
}

/// An error in response to a single stanza. The stream stays open (RFC 6120 §8.3).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StanzaError {
    /// Whether and how the sender may retry.
    pub kind: ErrorType,
    /// Defined condition.
    pub condition: Condition,
    /// Human-readable description, in English.
    pub text: Option<Cow<'static, str>>,
    /// Application-specific condition, such as XEP-0191's `<blocked/>`.
    pub application: Option<Box<Element>>,
    /// The entity that generated the error. Never parsed, so that relaying an error cannot reveal a real JID.
    pub by: Option<Box<Jid>>,
}

impl StanzaError {
    /// Creates an error with the recommended type and no text.
    #[must_use]
    pub fn new(condition: Condition) -> Self {
        Self {
            kind: condition.default_type(),
            condition,
            text: None,
            application: None,
            by: None,
        }
    }

    /// Creates an error with the recommended type and a human-readable description.
    #[must_use]
    pub fn with_text(condition: Condition, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            text: Some(text.into()),
            ..Self::new(condition)
        }
    }

    /// Overrides the error type.
    #[must_use]
    pub fn with_type(self, kind: ErrorType) -> Self {
        Self { kind, ..self }
    }

    /// Adds an application-specific condition.
    #[must_use]
    pub fn with_application(self, application: Element) -> Self {
        Self {
            application: Some(Box::new(application)),
            ..self
        }
    }

    /// Names the entity that generated the error (RFC 6120 §8.3.2).
    #[must_use]
    pub fn generated_by(self, entity: Jid) -> Self {
        Self {
            by: Some(Box::new(entity)),
            ..self
        }
    }

    /// Extracts the error from a stanza, or returns `None` if the stanza's type is not `error`.
    ///
    /// An unknown or missing condition maps to `undefined-condition`.
    #[must_use]
    pub fn from_stanza(stanza: &Stanza) -> Option<Self> {
        if !stanza.kind.is_error() {
            return None;
        }
        let error = stanza.find("error", ns::CLIENT).map(Child::to_element);
        Some(error.map_or_else(|| Condition::UndefinedCondition.into(), |error| Self::parse(&error)))
    }

    /// Parses an `<error/>` element. An unknown or missing condition maps to `undefined-condition`.
    #[must_use]
    pub fn parse(error: &Element) -> Self {
        let mut defined = error.elements().filter(|child| child.ns == ns::STANZA_ERRORS);
        let condition =
            defined.find_map(|child| Condition::ALL.iter().find(|candidate| candidate.as_str() == child.name));
        let condition = condition.copied().unwrap_or(Condition::UndefinedCondition);
        let kind = ErrorType::ALL
            .iter()
            .find(|kind| error.get("type") == Some(kind.as_str()));
        let application = error.elements().find(|child| child.ns != ns::STANZA_ERRORS);
        Self {
            kind: kind.copied().unwrap_or(condition.default_type()),
            condition,
            text: error.find("text", ns::STANZA_ERRORS).map(|text| text.own_text().into()),
            application: application.map(|child| Box::new(child.clone())),
            by: None,
        }
    }

    /// Builds the `<error/>` child of an error stanza.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let mut error = Element::new("error", ns::CLIENT)
            .attr("type", self.kind.as_str())
            .maybe_attr("by", self.by.as_deref())
            .child(Element::new(self.condition.as_str(), ns::STANZA_ERRORS));
        if let Some(text) = &self.text {
            error = error.child(
                Element::new("text", ns::STANZA_ERRORS)
                    .attr("xml:lang", "en")
                    .text(text),
            );
        }
        if let Some(application) = &self.application {
            error = error.child(application.as_ref().clone());
        }
        error
    }
}

impl From<Condition> for StanzaError {
    fn from(condition: Condition) -> Self {
        Self::new(condition)
    }
}

/// An unrecoverable error that closes the stream (RFC 6120 §4.9).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamError {
    /// Defined condition.
    pub condition: StreamCondition,
    /// Human-readable description, in English.
    pub text: Option<Cow<'static, str>>,
    /// Application-specific condition, such as XEP-0198's `<handled-count-too-high/>`.
    pub application: Option<Box<Element>>,
}

impl StreamError {
    /// Creates an error with no description.
    #[must_use]
    pub fn new(condition: StreamCondition) -> Self {
        Self {
            condition,
            text: None,
            application: None,
        }
    }

    /// Creates an error with a human-readable description.
    #[must_use]
    pub fn with_text(condition: StreamCondition, text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            text: Some(text.into()),
            ..Self::new(condition)
        }
    }

    /// Adds an application-specific condition.
    #[must_use]
    pub fn with_application(self, application: Element) -> Self {
        Self {
            application: Some(Box::new(application)),
            ..self
        }
    }

    /// Parses a `<stream:error/>` element. An unknown or missing condition maps to `undefined-condition`.
    #[must_use]
    pub fn parse(error: &Element) -> Self {
        let mut defined = error.elements().filter(|child| child.ns == ns::STREAM_ERRORS);
        let condition = defined.find_map(|child| {
            StreamCondition::ALL
                .iter()
                .find(|candidate| candidate.as_str() == child.name)
        });
        Self {
            condition: condition.copied().unwrap_or(StreamCondition::UndefinedCondition),
            text: error.find("text", ns::STREAM_ERRORS).map(|text| text.own_text().into()),
            application: None,
        }
    }

    /// Builds the `<stream:error/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let mut error =
            Element::new("error", ns::STREAM).child(Element::new(self.condition.as_str(), ns::STREAM_ERRORS));
        if let Some(text) = &self.text {
            error = error.child(
                Element::new("text", ns::STREAM_ERRORS)
                    .attr("xml:lang", "en")
                    .text(text),
            );
        }
        if let Some(application) = &self.application {
            error = error.child(application.as_ref().clone());
        }
        error
    }
}

impl From<StreamCondition> for StreamError {
    fn from(condition: StreamCondition) -> Self {
        Self::new(condition)
    }
}

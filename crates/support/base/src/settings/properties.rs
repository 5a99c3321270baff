//! Property declarations, and conversion of property values into settings structs.

use std::collections::HashMap;

use i18n::StaticText;

use crate::settings::{Applies, Effect, Kind, Slot, Value};

/// A settings struct whose fields are backed by properties. Implement it with the derive macro:
///
/// ```
/// #[derive(base::settings::Properties)]
/// struct Settings {
///     /// Maximum occupants per room. Room administrators can always join.
///     #[property("muc.max_occupants", "Maximum number of occupants", range = 2..=100_000)]
///     #[effects(none)]
///     #[default(2000)]
///     max_occupants: u32,
/// }
///
/// assert_eq!(Settings::default().max_occupants, 2000);
/// ```
///
/// `#[property]` takes the property name and its admin console label. The first paragraph of the doc comment becomes
/// the help text. The name's suffix determines the unit: `_secs`, `_ms`, `_days`, `_bytes` or `_per_second`. A name
/// ending in `secret` or `password` marks the value as [a secret](crate::settings::is_secret_name).
///
/// | Field | Additional arguments |
/// |---|---|
/// | `bool`, or an enum implementing [`Choice`](crate::settings::Choice) | none |
/// | integer, or `Duration` in seconds | `range = 1..=10` |
/// | `FromStr + Display` type, or `Option` (`None` if empty) | `text = CHECK`, with a [`Check`](crate::settings::Check) |
/// | `Vec` of a `FromStr + Display` type | `list = CHECK` |
/// | integer inside another crate's struct | `part = field`, `range` and `description = "…"` |
/// | read only at startup | `restart` |
/// | multi-line string | `lines` |
/// | writable only by an operation | `managed_by = COMMAND`, a constant naming the command |
/// | secret sent to another service | `sent_to = NAMES`, a constant listing the destination's properties |
///
/// `#[effects(Outbound, PersistentAccess)]` or `#[effects(none)]` declares the security-relevant [`Effect`]s of
/// changing a property. On the struct, the attribute sets the default for all fields. A default of `none` only covers
/// numeric fields, so that a new toggle or endpoint is never assumed to be harmless. For example, this does not
/// compile:
///
/// ```compile_fail
/// #[derive(base::settings::Properties)]
/// #[effects(none)]
/// struct Settings {
///     /// Receives a copy of every message.
///     #[property("mirror.server", "Mirror", text = base::settings::SHORT)]
///     server: String,
/// }
/// ```
///
/// `#[properties]` marks a nested settings struct. The macro also implements `Default`, using the type's default for
/// fields without `#[default]`. Forms list properties in field order.
pub trait Properties: Default {
    /// Calls `each` with every property and its field.
    fn visit(&mut self, each: &mut dyn FnMut(Declaration, &mut dyn Slot));
}

/// The metadata declared by a `#[property]` attribute.
#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    /// Dotted name, such as `registration.enabled`.
    pub name: &'static str,
    /// Label shown in forms.
    pub label: StaticText,
    /// Help text for administrators, in full sentences.
    pub doc: StaticText,
    /// Type and range of the value.
    pub kind: Kind,
    /// Whether a change takes effect immediately or after a restart.
    pub applies: Applies,
    /// Whether a string value may span multiple lines.
    pub is_multiline: bool,
    /// Effects of changing the property, which determine who may change it.
    pub effects: &'static [Effect],
    /// The command that manages the value. If set, the property cannot be written directly.
    pub managed_by: Option<&'static str>,
    /// For a secret, the properties that determine where it is sent, starting with the hostname.
    pub sent_to: &'static [&'static str],
}

/// A snapshot of property values, keyed by name.
#[derive(Debug, Clone, Default)]
pub struct Values(pub HashMap<&'static str, Value>);

impl Values {
    /// Builds a settings struct from these values, using the default for any that are missing or invalid.
    #[must_use]
    pub fn read<S: Properties>(&self) -> S {
        let mut settings = S::default();
        settings.visit(&mut |Declaration { name, .. }, field| {
            if self.0.get(name).is_some_and(|value| field.set(value).is_none()) {
                tracing::warn!(name, "invalid property value; using the default");
            }
        });
        settings
    }
}

#[cfg(test)]
mod tests {
    use std::{net::IpAddr, time::Duration};

    use super::*;
    use crate::settings::{Catalogue, Check, Choice, SHORT};

    const ADDRESSES: Check = Check {
        allowed: StaticText("IP addresses"),
        ..SHORT
    };

    #[derive(Debug, PartialEq, crate::settings::Properties)]
    #[effects(none)]
    struct Settings {
        /// Time to wait.
        /// In seconds.
        ///
        /// Not for operators.
        #[property("wait_secs", "Wait", range = 1..=60, restart)]
        #[default(Duration::from_secs(5))]
        wait: Duration,
        #[property("low", "Low", part = 0, range = 0..=9, description = "The low one.")]
        pair: (u8, u8),
        #[properties]
        inner: Inner,
        #[default(7)]
        fixed: u8,
    }

    #[derive(Debug, PartialEq, crate::settings::Properties)]
    struct Inner {
        /// Addresses.
        #[property("addresses", "Addresses", list = ADDRESSES)]
        #[effects(none)]
        addresses: Vec<IpAddr>,
        /// A secret.
        #[property("secret", "Secret", text = SHORT)]
        #[effects(none)]
        secret: Option<String>,
        /// A side.
        #[property("side", "Side")]
        #[effects(none)]
        side: Side,
    }

    #[derive(Debug, Clone, Copy, Default, PartialEq)]
    enum Side {
        #[default]
        Left,
        Right,
    }

    impl Choice for Side {
        const ALL: &[(Self, &str, StaticText)] = &[
            (Self::Left, "left", StaticText("L")),
            (Self::Right, "right", StaticText("R")),
        ];
    }

    #[test]
    fn fields_are_described_with_their_defaults() {
        let catalogue = Catalogue::default().with::<Settings>();
        let lines = catalogue.iter().map(|definition| {
            let Declaration {
                name,
                doc,
                kind,
                applies,
                ..
            } = definition.declaration;
            format!(
                "{} {name} = {} ({kind}; {applies:?}; {}): {}",
                definition.position, definition.default, definition.is_secret, doc.0
            )
        });
        let expected = [
            "2 addresses =  (a list of IP addresses; Live; false): Addresses.",
            "1 low = 0 (an integer from 0 to 9; Live; false): The low one.",
            "3 secret =  (ASCII text of up to 200 characters, without spaces; Live; true): A secret.",
            "4 side = left (left, right; Live; false): A side.",
            "0 wait_secs = 5 (an integer from 1 to 60; Restart; false): Time to wait. In seconds.",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn values_populate_fields_and_invalid_ones_are_ignored() {
        let values = Values(HashMap::from([
            ("wait_secs", Value::Int(-1)),
            ("low", Value::Int(3)),
            ("addresses", Value::List(vec!["::1".to_owned()])),
            ("secret", Value::Text("s".to_owned())),
            ("side", Value::Text("right".to_owned())),
        ]));
        let expected = Settings {
            wait: Duration::from_secs(5),
            pair: (3, 0),
            inner: Inner {
                addresses: vec![std::net::Ipv6Addr::LOCALHOST.into()],
                secret: Some("s".to_owned()),
                side: Side::Right,
            },
            fixed: 7,
        };
        assert_eq!(values.read::<Settings>(), expected);
    }
}

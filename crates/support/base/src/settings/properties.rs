//! Declaration of system properties, and their conversion to settings.

use std::collections::HashMap;

use i18n::StaticText;

use crate::settings::{Applies, Effect, Kind, Slot, Value};

/// Settings whose fields are system properties. Derive it:
///
/// ```
/// #[derive(base::settings::Properties)]
/// struct Settings {
///     /// Occupants of one room. Administrators of the room may always enter.
///     #[property("muc.max_occupants", "Maximum number of occupants", range = 2..=100_000)]
///     #[effects(none)]
///     #[default(2000)]
///     max_occupants: u32,
/// }
///
/// assert_eq!(Settings::default().max_occupants, 2000);
/// ```
///
/// `#[property]` has the name and the label in the console. The first paragraph of the comment is the description for
/// operators. The end of the name gives the unit: `_secs`, `_ms`, `_days`, `_bytes` or `_per_second`. A name that ends
/// with `secret` or `password` makes the value [a secret](crate::settings::is_secret_name).
///
/// | field | add |
/// |---|---|
/// | `bool`, or an enum that is a [`Choice`](crate::settings::Choice) | nothing |
/// | a number; a `Duration` in seconds | `range = 1..=10` |
/// | a type with `FromStr` and `Display`; an `Option`, which is `None` for empty text | `text = ` and a [`Check`](crate::settings::Check) |
/// | a `Vec` of such a type | `list = ` and a check |
/// | a number in a struct of another crate | `part = ` and its field, `range`, and `description = "…"` |
/// | one that is only read at the start | `restart` |
/// | a text of several lines | `lines` |
/// | one that only an operation may write | `managed_by = ` and a constant with its command |
/// | a secret that is sent to a server | `sent_to = ` and a constant with the properties of that address |
///
/// `#[effects(Outbound, LastingAccess)]` or `#[effects(none)]` declares the [`Effect`]s of a change. On the struct, it is
/// the default for all fields, except that `none` covers only numbers. So this does not compile:
///
/// ```compile_fail
/// #[derive(base::settings::Properties)]
/// #[effects(none)]
/// struct Settings {
///     /// Gets a copy of every message.
///     #[property("mirror.server", "Mirror", text = base::settings::SHORT)]
///     server: String,
/// }
/// ```
///
/// `#[properties]` marks a field that is such a struct itself. The derive also implements `Default`: a field without
/// `#[default]` has the default of its type. Forms show properties in the order of their fields.
pub trait Properties: Default {
    /// Calls `each` with every property and its field.
    fn visit(&mut self, each: &mut dyn FnMut(Declaration, &mut dyn Slot));
}

/// What `#[property]` says of a field.
#[derive(Debug, Clone, Copy)]
pub struct Declaration {
    /// Name, as in `registration.enabled`.
    pub name: &'static str,
    /// Label in forms.
    pub label: StaticText,
    /// Description for operators, in full sentences.
    pub doc: StaticText,
    /// Type and range of the value.
    pub kind: Kind,
    /// Time when a change takes effect.
    pub applies: Applies,
    /// Whether a text may have several lines.
    pub has_lines: bool,
    /// Effects of a change. They decide who may make it.
    pub effects: &'static [Effect],
    /// The command whose operations maintain the value. If set, nobody can write the property directly.
    pub managed_by: Option<&'static str>,
    /// For a secret, the properties that make up the address it is sent to, starting with the host name.
    pub sent_to: &'static [&'static str],
}

/// The values of properties at one time, by name.
#[derive(Debug, Clone, Default)]
pub struct Values(pub HashMap<&'static str, Value>);

impl Values {
    /// Settings with these values. A property without a value has its default.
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
    use crate::settings::{Catalogue, Choice, SHORT};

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
        #[property("addresses", "Addresses", list = SHORT)]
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
        let lines = catalogue.iter().map(|it| {
            let Declaration {
                name,
                doc,
                kind,
                applies,
                ..
            } = it.declaration;
            format!(
                "{} {name} = {} ({kind}; {applies:?}; {}): {}",
                it.place, it.default, it.is_secret, doc.0
            )
        });
        let expected = [
            "2 addresses =  (lists of strings of up to 200 letters, digits and symbols; Live; false): Addresses.",
            "1 low = 0 (whole numbers from 0 to 9; Live; false): The low one.",
            "3 secret =  (strings of up to 200 letters, digits and symbols; Live; true): A secret.",
            "4 side = left (left, right; Live; false): A side.",
            "0 wait_secs = 5 (whole numbers from 1 to 60; Restart; false): Time to wait. In seconds.",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn values_reach_their_fields_and_those_that_do_not_fit_are_left_out() {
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

//! Settings: their types and ranges, and system properties, which can change while the server runs.
//!
//! A property is declared once, at the field that holds it: see [`Properties`]. `crates/support/README.md` shows
//! how to add one.
//!
//! | to find | look in |
//! |---|---|
//! | declaring properties | `properties` |
//! | what an operation or a change can lead to | `effect` |
//! | their current values, for the parts of the server | `current` |
//! | the list of all properties | `catalogue` |
//! | allowed values; a value | `kind`; `value` |
//! | conversions between values and fields | `slot` |

mod catalogue;
mod current;
mod effect;
mod kind;
mod nearest;
mod properties;
mod slot;
mod value;

pub use catalogue::{Applies, Catalogue, Definition, is_secret_name};
pub use current::{Current, Live};
pub use effect::Effect;
pub use i18n::StaticText;
pub use kind::{BadValue, Check, Kind};
pub use macros::Properties;
pub use nearest::nearest;
pub use properties::{Declaration, Properties, Values};
pub use slot::{AsList, AsText, Choice, Closed, Slot};
pub use value::Value;

/// A day in seconds, for ranges.
pub const DAY: i64 = 86_400;

/// Check for names, keys and similar texts.
pub const SHORT: Check = Check {
    allowed: StaticText("strings of up to 200 letters, digits and symbols"),
    is_allowed: |text| text.len() <= 200 && text.bytes().all(|byte| byte.is_ascii_graphic()),
};

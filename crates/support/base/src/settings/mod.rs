//! Typed access to properties, which are settings that are stored in the database and can change at runtime.
//!
//! Each property is declared once, on the field that holds it; see [`Properties`]. `crates/support/README.md` explains
//! how to add one.
//!
//! - `properties`: property declarations
//! - `effect`: security-relevant effects of operations and changes
//! - `current`: current values and change notification
//! - `catalogue`: the registry of all properties
//! - `kind`, `value`: value types and validation
//! - `slot`: conversions between values and struct fields

mod catalogue;
mod current;
mod effect;
mod kind;
mod properties;
mod slot;
mod suggestions;
mod value;

pub use catalogue::{Applies, Catalogue, Definition, is_secret_name};
pub use current::{CurrentProperties, Live};
pub use effect::Effect;
pub use i18n::StaticText;
pub use kind::{BadValue, Check, Kind};
pub use macros::Properties;
pub use properties::{Declaration, Properties, Values};
pub use slot::{AsList, AsText, Choice, Enumerable, Slot};
pub use suggestions::nearest;
pub use value::Value;

/// Seconds per day, for use in property ranges.
pub const DAY: i64 = 86_400;

/// Accepts short ASCII strings without whitespace, such as names and keys.
pub const SHORT: Check = Check {
    allowed: StaticText("ASCII text of up to 200 characters, without spaces"),
    is_allowed: |text| text.len() <= 200 && text.bytes().all(|byte| byte.is_ascii_graphic()),
};

//! Template filters that translate texts, and one for addresses. A text is trusted HTML; the values in it are escaped.
#![expect(unreachable_pub, reason = "the macro generates public items")]

use std::fmt::Display;

use askama::{
    Result, Values,
    filters::{Html, Safe, escape},
};
use i18n::Translatable;
use jiff::Timestamp;

use super::{filled, form};
use crate::format;

/// Translates a text.
#[askama::filter_fn]
pub(crate) fn t(text: &'static str, _: &dyn Values) -> Result<Safe<&'static str>> {
    Ok(Safe(super::t(text)))
}

/// Translates a text with one value.
#[askama::filter_fn]
pub(crate) fn t1<A: Display>(text: &'static str, _: &dyn Values, first: A) -> Result<Safe<String>> {
    Ok(Safe(filled(super::t(text), &[&escape(first, Html)?])))
}

/// Translates a text with two values.
#[askama::filter_fn]
pub(crate) fn t2<A: Display, B: Display>(
    text: &'static str,
    _: &dyn Values,
    first: A,
    second: B,
) -> Result<Safe<String>> {
    let values: [&dyn Display; 2] = [&escape(first, Html)?, &escape(second, Html)?];
    Ok(Safe(filled(super::t(text), &values)))
}

/// Translates a text with three values.
#[askama::filter_fn]
pub(crate) fn t3<A: Display, B: Display, C: Display>(
    text: &'static str,
    _: &dyn Values,
    first: A,
    second: B,
    third: C,
) -> Result<Safe<String>> {
    let values: [&dyn Display; 3] = [&escape(first, Html)?, &escape(second, Html)?, &escape(third, Html)?];
    Ok(Safe(filled(super::t(text), &values)))
}

/// Translates a text with singular and plural form.
#[askama::filter_fn]
pub(crate) fn n<C: Count>(text: &'static str, _: &dyn Values, count: C) -> Result<Safe<String>> {
    let count = count.count();
    Ok(Safe(filled(form(text, count), &[&format::count(count)])))
}

/// Like `n`, with an additional value for `{1}`.
#[askama::filter_fn]
pub(crate) fn n1<C: Count, A: Display>(text: &'static str, _: &dyn Values, count: C, value: A) -> Result<Safe<String>> {
    let count = count.count();
    let values: [&dyn Display; 2] = [&format::count(count), &escape(value, Html)?];
    Ok(Safe(filled(form(text, count), &values)))
}

/// A number that selects singular or plural.
pub(crate) trait Count {
    fn count(&self) -> u64;
}

impl Count for u64 {
    fn count(&self) -> u64 {
        *self
    }
}

impl Count for u32 {
    fn count(&self) -> u64 {
        u64::from(*self)
    }
}

impl Count for usize {
    fn count(&self) -> u64 {
        u64::try_from(*self).unwrap_or(u64::MAX)
    }
}

impl<C: Count + ?Sized> Count for &C {
    fn count(&self) -> u64 {
        (**self).count()
    }
}

/// A time, or a reference to one.
pub(crate) trait Time {
    fn time(&self) -> Timestamp;
}

impl Time for Timestamp {
    fn time(&self) -> Timestamp {
        *self
    }
}

impl<T: Time + ?Sized> Time for &T {
    fn time(&self) -> Timestamp {
        (**self).time()
    }
}

/// Addresses that break before an @, and after slashes and commas, where they are too long for one line.
#[askama::filter_fn]
pub(crate) fn address<A: Display>(address: A, _: &dyn Values) -> Result<Safe<String>> {
    let address = escape(address, Html)?.to_string();
    let address = address.replace('@', "<wbr>@").replace('/', "/<wbr>");
    Ok(Safe(address.replace(',', ",<wbr>")))
}

/// A time as its distance from now, such as "2 minutes ago". The exact time is under the pointer.
#[askama::filter_fn]
pub(crate) fn ago<A: Time>(time: A, _: &dyn Values) -> Result<Safe<String>> {
    let time = &time.time();
    let (exact, text) = (format::time(time), format::ago(time));
    Ok(Safe(format!(
        "<time datetime=\"{time:.0}\" title=\"{exact}\" data-ago>{text}</time>"
    )))
}

/// Writes a label of another crate with a capital letter.
#[askama::filter_fn]
pub(crate) fn capitalized<A: Display>(label: A, _: &dyn Values) -> Result<String> {
    Ok(super::capitalized(&label.to_string()))
}

/// Writes a message that stands alone as a sentence.
#[askama::filter_fn]
pub(crate) fn sentence<A: Display>(message: A, _: &dyn Values) -> Result<String> {
    Ok(super::sentence(&message.to_string()))
}

/// Translates a message of another crate.
#[askama::filter_fn]
pub(crate) fn translate_message<A: Translatable>(message: A, _: &dyn Values) -> Result<String> {
    Ok(super::translate_message(message))
}

//! Template filters for translation and formatting. Translatable strings are trusted HTML; interpolated values are
//! escaped.
#![expect(unreachable_pub, reason = "the macro generates public items")]

use std::fmt::Display;

use askama::{
    Result, Values,
    filters::{Html, Safe, escape},
};
use i18n::Translatable;
use jiff::Timestamp;

use super::{interpolate, plural_form};
use crate::format;

/// Translates a string.
#[askama::filter_fn]
pub(crate) fn t(text: &'static str, _: &dyn Values) -> Result<Safe<&'static str>> {
    Ok(Safe(super::t(text)))
}

/// Translates a string with one placeholder.
#[askama::filter_fn]
pub(crate) fn t1<A: Display>(text: &'static str, _: &dyn Values, first: A) -> Result<Safe<String>> {
    Ok(Safe(interpolate(super::t(text), &[&escape(first, Html)?])))
}

/// Translates a string with two placeholders.
#[askama::filter_fn]
pub(crate) fn t2<A: Display, B: Display>(
    text: &'static str,
    _: &dyn Values,
    first: A,
    second: B,
) -> Result<Safe<String>> {
    let values: [&dyn Display; 2] = [&escape(first, Html)?, &escape(second, Html)?];
    Ok(Safe(interpolate(super::t(text), &values)))
}

/// Translates a string with three placeholders.
#[askama::filter_fn]
pub(crate) fn t3<A: Display, B: Display, C: Display>(
    text: &'static str,
    _: &dyn Values,
    first: A,
    second: B,
    third: C,
) -> Result<Safe<String>> {
    let values: [&dyn Display; 3] = [&escape(first, Html)?, &escape(second, Html)?, &escape(third, Html)?];
    Ok(Safe(interpolate(super::t(text), &values)))
}

/// Translates a string with plural forms.
#[askama::filter_fn]
pub(crate) fn n<C: Count>(text: &'static str, _: &dyn Values, count: C) -> Result<Safe<String>> {
    let count = count.count();
    Ok(Safe(interpolate(plural_form(text, count), &[&format::count(count)])))
}

/// Like `n`, with an additional value for `{1}`.
#[askama::filter_fn]
pub(crate) fn n1<C: Count, A: Display>(text: &'static str, _: &dyn Values, count: C, value: A) -> Result<Safe<String>> {
    let count = count.count();
    let values: [&dyn Display; 2] = [&format::count(count), &escape(value, Html)?];
    Ok(Safe(interpolate(plural_form(text, count), &values)))
}

/// An integer that can select a plural form.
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

/// A `Timestamp` behind any number of references.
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

/// Lets long JIDs, URLs and lists wrap by inserting `<wbr>` before `@` and after slashes and commas.
#[askama::filter_fn]
pub(crate) fn address<A: Display>(address: A, _: &dyn Values) -> Result<Safe<String>> {
    let address = escape(address, Html)?.to_string();
    let address = address.replace('@', "<wbr>@").replace('/', "/<wbr>");
    Ok(Safe(address.replace(',', ",<wbr>")))
}

/// Renders a relative time such as "2 minutes ago", with the exact time as a tooltip.
#[askama::filter_fn]
pub(crate) fn ago<A: Time>(time: A, _: &dyn Values) -> Result<Safe<String>> {
    let time = &time.time();
    let exact = format::time(time);
    let text = format::ago(time);
    Ok(Safe(format!(
        "<time datetime=\"{time:.0}\" title=\"{exact}\" data-ago>{text}</time>"
    )))
}

/// Capitalizes a label from another crate.
#[askama::filter_fn]
pub(crate) fn capitalized<A: Display>(label: A, _: &dyn Values) -> Result<String> {
    Ok(super::capitalized(&label.to_string()))
}

/// Capitalizes and punctuates a message so that it reads as a full sentence.
#[askama::filter_fn]
pub(crate) fn sentence<A: Display>(message: A, _: &dyn Values) -> Result<String> {
    Ok(super::sentence(&message.to_string()))
}

/// Translates a message from another crate.
#[askama::filter_fn]
pub(crate) fn translate_message<A: Translatable>(message: A, _: &dyn Values) -> Result<String> {
    Ok(super::translate_message(message))
}

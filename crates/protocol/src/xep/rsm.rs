//! XEP-0059: Result Set Management (RSM), which paginates long lists by entry ID.

use crate::{Condition, Element, StanzaError, ns};

/// The `<set/>` element in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageRequest {
    /// Maximum page size. A value of 0 requests only the total count (§2.7).
    pub max: Option<u32>,
    /// Which page to return.
    pub start: PageStart,
}

/// A page's position in the result set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PageStart {
    /// First page.
    First,
    /// The page after the entry with this ID.
    After(String),
    /// The page before the entry with this ID.
    Before(String),
    /// Last page.
    Last,
    /// The page starting at this zero-based index.
    Index(u32),
}

/// The `<set/>` element in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageInfo {
    /// ID of the page's first entry and, if known, its index in the result set.
    pub first: Option<(String, Option<u32>)>,
    /// ID of the page's last entry.
    pub last: Option<String>,
    /// Total number of entries in the result set.
    pub count: Option<u32>,
}

impl PageRequest {
    /// Parses the payload's `<set/>` child. Returns `None` if there is none.
    ///
    /// # Errors
    /// Returns `bad-request` if `<max/>` or `<index/>` is not a valid number.
    pub fn find_in(payload: &Element) -> Result<Option<Self>, StanzaError> {
        let Some(set) = payload.find("set", ns::RSM) else {
            return Ok(None);
        };
        let text = |name: &str| set.find(name, ns::RSM).map(Element::own_text);
        let number = |name: &str| match text(name) {
            Some(text) => text.trim().parse().map(Some).map_err(|_| Condition::BadRequest),
            None => Ok(None),
        };
        let start = match (text("after"), text("before"), number("index")?) {
            (Some(id), _, _) if !id.is_empty() => PageStart::After(id),
            (_, Some(id), _) if id.is_empty() => PageStart::Last,
            (_, Some(id), _) => PageStart::Before(id),
            (_, None, Some(index)) => PageStart::Index(index),
            (_, None, None) => PageStart::First,
        };
        Ok(Some(Self {
            max: number("max")?,
            start,
        }))
    }

    /// Returns the cursor for forward-only pagination: the ID to resume after, or an empty string for the first page.
    ///
    /// # Errors
    /// Returns `feature-not-implemented` if the request pages backward or jumps to an index.
    pub fn after(&self) -> Result<&str, StanzaError> {
        match &self.start {
            PageStart::First | PageStart::Index(0) => Ok(""),
            PageStart::After(id) => Ok(id),
            PageStart::Before(_) | PageStart::Last | PageStart::Index(_) => Err(StanzaError::with_text(
                Condition::FeatureNotImplemented,
                "this list only supports paging forward with <after/>",
            )),
        }
    }
}

impl PageInfo {
    /// Builds the `<set/>` element.
    #[must_use]
    pub fn to_element(&self) -> Element {
        let part = |name: &str, text: &str| Element::new(name, ns::RSM).text(text);
        let first = self.first.iter().map(|(id, index)| {
            let index = index.map(|index| index.to_string());
            part("first", id).maybe_attr("index", index)
        });
        Element::new("set", ns::RSM)
            .children_from(first)
            .children_from(self.last.iter().map(|id| part("last", id)))
            .children_from(self.count.iter().map(|count| part("count", &count.to_string())))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::stream::tree;

    #[test]
    fn requests_are_parsed() {
        let page = |max, start| Ok(Some(PageRequest { max, start }));
        for (children, expected) in [
            ("<max>10</max>", page(Some(10), PageStart::First)),
            (
                "<max>10</max><after>a</after>",
                page(Some(10), PageStart::After("a".to_owned())),
            ),
            ("<before>b</before>", page(None, PageStart::Before("b".to_owned()))),
            ("<before/><max>0</max>", page(Some(0), PageStart::Last)),
            ("<after/>", page(None, PageStart::First)),
            ("<index>371</index>", page(None, PageStart::Index(371))),
            ("<max>many</max>", Err(Condition::BadRequest.into())),
            ("<max>-1</max>", Err(Condition::BadRequest.into())),
        ] {
            let xml = format!("<q xmlns='urn:q'><set xmlns='http://jabber.org/protocol/rsm'>{children}</set></q>");
            let payload = tree::parse(xml.as_bytes(), "").unwrap();
            assert_eq!(PageRequest::find_in(&payload), expected, "{children}");
        }
        assert_eq!(PageRequest::find_in(&Element::new("q", "urn:q")), Ok(None));
    }

    #[test]
    fn after_supports_only_forward_paging() {
        let after = |start| {
            let after = PageRequest { max: None, start }.after().map(str::to_owned);
            after.map_err(|error| error.condition)
        };
        let rejected = Err(Condition::FeatureNotImplemented);
        for (start, expected) in [
            (PageStart::First, Ok(String::new())),
            (PageStart::Index(0), Ok(String::new())),
            (PageStart::After("a".to_owned()), Ok("a".to_owned())),
            (PageStart::Before("b".to_owned()), rejected.clone()),
            (PageStart::Last, rejected.clone()),
            (PageStart::Index(1), rejected),
        ] {
            assert_eq!(after(start.clone()), expected, "{start:?}");
        }
    }

    #[test]
    fn serializes_page_info() {
        let info = PageInfo {
            first: Some(("a".to_owned(), Some(0))),
            last: Some("b".to_owned()),
            count: Some(800),
        };
        assert_eq!(
            info.to_element().to_xml(),
            "<set xmlns='http://jabber.org/protocol/rsm'><first index='0'>a</first><last>b</last>\
             <count>800</count></set>"
        );
        assert_eq!(
            PageInfo::default().to_element().to_xml(),
            "<set xmlns='http://jabber.org/protocol/rsm'/>"
        );
    }
}

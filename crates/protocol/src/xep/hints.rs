//! XEP-0334: Message Processing Hints, which let a sender influence how a message is stored and copied.

use crate::{Element, Stanza, ns};

/// A processing hint. A message may carry several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Hint {
    /// Do not archive the message permanently.
    NoPermanentStore,
    /// Do not store the message at all, not even for later delivery.
    NoStore,
    /// Do not send carbon copies to other resources.
    NoCopy,
    /// Store the message, even if it would not be stored by default.
    Store,
}

impl Hint {
    /// All hints.
    pub const ALL: [Self; 4] = [Self::NoPermanentStore, Self::NoStore, Self::NoCopy, Self::Store];

    /// Returns the hint's element name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoPermanentStore => "no-permanent-store",
            Self::NoStore => "no-store",
            Self::NoCopy => "no-copy",
            Self::Store => "store",
        }
    }

    /// Returns whether `message` carries this hint.
    #[must_use]
    pub fn is_in(self, message: &Stanza) -> bool {
        message.has(self.as_str(), ns::HINTS)
    }

    /// Converts the hint to XML.
    #[must_use]
    pub fn to_element(self) -> Element {
        Element::new(self.as_str(), ns::HINTS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MessageType;

    #[test]
    fn hints_are_found_by_name_and_namespace() {
        for carried in Hint::ALL {
            let message = Stanza::message(MessageType::Chat)
                .child(&Element::new("store", "urn:example"))
                .child(&carried.to_element());
            for hint in Hint::ALL {
                assert_eq!(hint.is_in(&message), hint == carried, "{hint:?} in {carried:?}");
            }
        }
    }
}

//! XEP-0377: Spam Reporting, which attaches reports to block requests (XEP-0191).

use crate::{Element, Jid, ns};

/// Common prefix of the reason URNs that the XEP defines.
const REASON_PREFIX: &str = "urn:xmpp:reporting:";

/// A spam or abuse report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// The JID being reported.
    pub jid: Jid,
    /// `spam`, `abuse`, or the full URN of any other reason.
    pub reason: String,
    /// The reporter's comment, which may be empty.
    pub text: String,
}

/// Iterates over the reports in a `<block/>` request, skipping any that lack a valid JID or a reason.
pub fn reports(block: &Element) -> impl Iterator<Item = Report> {
    let items = block.elements().filter(|item| item.is("item", ns::BLOCKING));
    items.filter_map(|item| {
        let report = item.find("report", ns::REPORTS)?;
        let reason = report.get("reason").filter(|reason| !reason.is_empty())?;
        let text = report.find("text", ns::REPORTS).map(Element::own_text);
        Some(Report {
            jid: item.get("jid")?.parse().ok()?,
            reason: reason.strip_prefix(REASON_PREFIX).unwrap_or(reason).to_owned(),
            text: text.unwrap_or_default().trim().to_owned(),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::tree;

    #[test]
    fn reports_require_jid_and_reason() {
        let xml = "<block xmlns='urn:xmpp:blocking'>\
                   <item jid='a@x'><report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'>\
                   <stanza-id xmlns='urn:xmpp:sid:0' by='b@x' id='1'/><text xml:lang='en'> Trouble. </text></report></item>\
                   <item jid='b@x'><report xmlns='urn:xmpp:reporting:1' reason='urn:x'/></item>\
                   <item jid='c@x'><report xmlns='urn:xmpp:reporting:1'/></item>\
                   <item jid='d@x'/>\
                   <item><report xmlns='urn:xmpp:reporting:1' reason='urn:x'/></item></block>";
        let block = tree::parse(xml.as_bytes(), "").expect("test XML is well-formed");
        let found: Vec<_> = reports(&block)
            .map(|report| (report.jid.to_string(), report.reason, report.text))
            .collect();
        let expected = [("a@x", "spam", "Trouble."), ("b@x", "urn:x", "")];
        let expected = expected.map(|(jid, reason, text)| (jid.to_owned(), reason.to_owned(), text.to_owned()));
        assert_eq!(found, expected);
    }
}

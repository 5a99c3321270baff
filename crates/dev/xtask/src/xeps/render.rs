//! Formats of the list: a page of the manual, and a DOAP file.

use std::collections::BTreeMap;

use super::Listed;
use super::names::{RFCS, Status};

const PAGE_BEGIN: &str = "\
<!-- Written by `cargo xtask xeps`. -->

# XMPP extensions

Hearth implements XMPP (RFC 6120, RFC 6121 and RFC 7622), XMPP over WebSocket (RFC 7395), and the extensions below. The
column *since* names the first version of Hearth that has an extension.

| XEP | name | version | since | notes |
|---|---|---|---|---|
";

const DOAP_BEGIN: &str = "\
<?xml version=\"1.0\" encoding=\"UTF-8\"?>
<!-- Written by `cargo xtask xeps`. -->
<rdf:RDF xmlns:rdf=\"http://www.w3.org/1999/02/22-rdf-syntax-ns#\"
         xmlns=\"http://usefulinc.com/ns/doap#\"
         xmlns:xmpp=\"https://linkmauve.fr/ns/xmpp-doap#\">
  <Project>
    <name>Hearth</name>
    <shortdesc xml:lang=\"en\">XMPP chat server in one binary, with clustering built in</shortdesc>
    <category rdf:resource=\"https://linkmauve.fr/ns/xmpp-doap#category-server\"/>
    <license rdf:resource=\"http://usefulinc.com/doap/licenses/asl20\"/>
    <programming-language>Rust</programming-language>
    <os>Linux</os>
";
const DOAP_END: &str = "  </Project>\n</rdf:RDF>\n";
const XEP_BEGIN: &str = "<xmpp:xep rdf:resource=\"https://xmpp.org/extensions/xep-";
const SINCE_BEGIN: &str = "<xmpp:since>";

/// The page of the manual.
pub(super) fn page(listed: &[Listed]) -> String {
    let mut page = PAGE_BEGIN.to_owned();
    for xep in listed {
        let (number, version) = (xep.number, xep.version.as_deref().unwrap_or("–"));
        page += &format!(
            "| [XEP-{number:04}](https://xmpp.org/extensions/xep-{number:04}.html) | {} | {version} | {} | {} |\n",
            xep.name, xep.since, xep.note
        );
    }
    page
}

/// The DOAP file.
pub(super) fn doap(listed: &[Listed]) -> String {
    let mut doap = DOAP_BEGIN.to_owned();
    for rfc in RFCS {
        doap += &format!("    <implements rdf:resource=\"https://www.rfc-editor.org/info/rfc{rfc}\"/>\n");
    }
    for xep in listed {
        doap += &implements(xep);
    }
    doap + DOAP_END
}

fn implements(xep: &Listed) -> String {
    let status = match xep.status {
        Status::Complete => "complete",
        Status::Partial => "partial",
    };
    let mut lines = vec![
        format!("{XEP_BEGIN}{:04}.html\"/>", xep.number),
        format!("<xmpp:status>{status}</xmpp:status>"),
        format!("{SINCE_BEGIN}{}</xmpp:since>", xep.since),
    ];
    if let Some(version) = &xep.version {
        lines.push(format!("<xmpp:version>{version}</xmpp:version>"));
    }
    if !xep.note.is_empty() {
        lines.push(format!("<xmpp:note xml:lang=\"en\">{}</xmpp:note>", xep.note));
    }
    let lines: String = lines.iter().map(|line| format!("        {line}\n")).collect();
    format!("    <implements>\n      <xmpp:SupportedXep>\n{lines}      </xmpp:SupportedXep>\n    </implements>\n")
}

/// First release of each XEP in a DOAP file.
pub(super) fn releases(doap: &str) -> BTreeMap<u16, String> {
    let parse = |xep: &str| {
        let number = xep.get(..4)?.parse().ok()?;
        let (_, since) = xep.split_once(SINCE_BEGIN)?;
        Some((number, since.split_once('<')?.0.to_owned()))
    };
    doap.split(XEP_BEGIN).skip(1).filter_map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ping() -> Listed {
        Listed {
            number: 199,
            name: "XMPP Ping",
            version: Some("2.0.1".to_owned()),
            since: "0.1.0".to_owned(),
            status: Status::Complete,
            note: "",
        }
    }

    #[test]
    fn releases_are_read_from_the_file_that_was_written() {
        let later = Listed {
            number: 357,
            since: "0.2.0".to_owned(),
            note: "A note.",
            ..ping()
        };
        let expected = BTreeMap::from([(199, "0.1.0".to_owned()), (357, "0.2.0".to_owned())]);
        assert_eq!(releases(&doap(&[ping(), later])), expected);
        assert!(releases("").is_empty());
    }
}

//! Matches XML elements against patterns with wildcards.

use protocol::{Element, element::Node, ns, stream::tree};

pub(crate) fn element(xml: &str) -> Element {
    tree::parse(xml.as_bytes(), ns::CLIENT).unwrap_or_else(|error| panic!("{xml}: {error:?}"))
}

/// Returns whether `actual` matches `expected`, in which `*` stands for any attribute value or element content.
pub(crate) fn matches_element(actual: &Element, expected: &Element) -> bool {
    let has_attribute =
        |name: &str, value: &str| actual.get(name).is_some_and(|actual| value == "*" || actual == value);
    let is_wildcard = matches!(expected.nodes.as_slice(), [Node::Text(text)] if text == "*");
    actual.is(&expected.name, &expected.ns)
        && actual.attributes.len() == expected.attributes.len()
        && expected
            .attributes
            .iter()
            .all(|(name, value)| has_attribute(name, value))
        && (is_wildcard || match_nodes(&actual.nodes, &expected.nodes))
}

fn match_nodes(actual: &[Node], expected: &[Node]) -> bool {
    actual.len() == expected.len()
        && actual.iter().zip(expected).all(|pair| match pair {
            (Node::Text(actual), Node::Text(expected)) => actual == expected,
            (Node::Element(actual), Node::Element(expected)) => matches_element(actual, expected),
            _ => false,
        })
}

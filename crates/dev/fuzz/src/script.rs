//! Parses the human-readable input formats.
//!
//! Each line of a script is one step: a command, a space and a percent-encoded argument. In the argument, `$name`
//! expands to a value chosen by the server and `$long` to a long string. Invalid steps are skipped.

use percent_encoding::percent_decode;

/// Maximum number of steps or files in an input.
const MAX_PARTS: usize = 100;
/// Length of `$long`, chosen to exceed the limit for a JID part.
const LONG_BYTES: usize = 1500;

/// Parses a script into `(command, argument)` pairs.
pub(crate) fn steps(input: &[u8]) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let steps = input.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let command = str::from_utf8(parts.next()?).ok()?;
        Some((command, unescape(parts.next().unwrap_or_default())))
    });
    steps.take(MAX_PARTS)
}

/// Splits an input into `(name, contents)` pairs. Each file starts with a `=== NAME` line.
pub(crate) fn files(input: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut files: Vec<(String, Vec<u8>)> = Vec::new();
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        if let Some(name) = line.strip_prefix(b"=== ") {
            files.push((String::from_utf8_lossy(name.trim_ascii()).into_owned(), Vec::new()));
        } else if let Some((_, content)) = files.last_mut() {
            content.extend(substitute(line, "$long", &"x".repeat(LONG_BYTES)));
        }
    }
    files.truncate(MAX_PARTS);
    files
}

fn unescape(argument: &[u8]) -> Vec<u8> {
    percent_decode(&substitute(argument, "$long", &"x".repeat(LONG_BYTES))).collect()
}

/// Replaces every occurrence of `name` with `value`.
pub(crate) fn substitute(mut text: &[u8], name: &str, value: &str) -> Vec<u8> {
    let mut output = Vec::with_capacity(text.len());
    while let Some(at) = find(text, name) {
        output.extend([&text[..at], value.as_bytes()].concat());
        text = &text[at + name.len()..];
    }
    output.extend(text);
    output
}

/// Returns the offset of the first occurrence of `needle`.
pub(crate) fn find(bytes: &[u8], needle: &str) -> Option<usize> {
    bytes
        .windows(needle.len())
        .position(|window| window == needle.as_bytes())
}

/// Returns the value of the last attribute called `name` in XML written by the server.
pub(crate) fn last_attribute(xml: &[u8], name: &str) -> Option<String> {
    let xml = String::from_utf8_lossy(xml);
    let (_, rest) = xml.rsplit_once(&format!(" {name}='"))?;
    Some(rest.split_once('\'')?.0.to_owned())
}

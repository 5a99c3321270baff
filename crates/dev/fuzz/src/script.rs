//! Inputs that are text, so that people can read and write them.
//!
//! In a script, each line is a step: a word, a space, and an argument. In the argument, `%0D` is a byte, and `$name` is
//! a value that the server has chosen. `$long` is a long text. Steps that make no sense are skipped.

use percent_encoding::percent_decode;

/// Most steps of a script, and most files of an input.
const PARTS_MAX: usize = 100;
/// Length of `$long`: more than a part of a JID may have.
const LONG_BYTES: usize = 1500;

/// Word and argument of each step.
pub(crate) fn steps(input: &[u8]) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let steps = input.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut parts = line.splitn(2, |byte| *byte == b' ');
        let word = str::from_utf8(parts.next()?).ok()?;
        Some((word, unescape(parts.next().unwrap_or_default())))
    });
    steps.take(PARTS_MAX)
}

/// Names and contents of files. Each begins with a line `=== NAME`.
pub(crate) fn files(input: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut files: Vec<(String, Vec<u8>)> = Vec::new();
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        if let Some(name) = line.strip_prefix(b"=== ") {
            files.push((String::from_utf8_lossy(name.trim_ascii()).into_owned(), Vec::new()));
        } else if let Some((_, content)) = files.last_mut() {
            content.extend(fill(line, "$long", &"x".repeat(LONG_BYTES)));
        }
    }
    files.truncate(PARTS_MAX);
    files
}

fn unescape(argument: &[u8]) -> Vec<u8> {
    percent_decode(&fill(argument, "$long", &"x".repeat(LONG_BYTES))).collect()
}

/// Replaces a name by its value.
pub(crate) fn fill(mut text: &[u8], name: &str, value: &str) -> Vec<u8> {
    let mut filled = Vec::with_capacity(text.len());
    while let Some(at) = find(text, name) {
        filled.extend([&text[..at], value.as_bytes()].concat());
        text = &text[at + name.len()..];
    }
    filled.extend(text);
    filled
}

/// Position of a text in bytes.
pub(crate) fn find(bytes: &[u8], text: &str) -> Option<usize> {
    bytes.windows(text.len()).position(|window| window == text.as_bytes())
}

/// Value of the last attribute with this name in XML that the server has written.
pub(crate) fn last_attribute(xml: &[u8], name: &str) -> Option<String> {
    let xml = String::from_utf8_lossy(xml);
    let (_, rest) = xml.rsplit_once(&format!(" {name}='"))?;
    Some(rest.split_once('\'')?.0.to_owned())
}

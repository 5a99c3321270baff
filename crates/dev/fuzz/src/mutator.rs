//! A structure-aware mutator that mostly keeps XML and JSON well-formed. Database-backed inputs take many milliseconds
//! each, so we cannot afford to waste them on syntax errors.

use std::ops::Range;

use crate::Target;

/// Boundary values for parsers and databases, plus the JIDs used by the fixtures, separated by `|`.
const INTERESTING_VALUES: &str = "|0|1|-1|true|false|max|null|255|65536|2147483648|4294967295|4294967296|9223372036854775807|\
    -9223372036854775808|18446744073709551615|99999999999999999999|1e99|0000-01-01T00:00:00Z|1969-12-31T23:59:59Z|\
    9999-12-31T23:59:60.9999999999-23:59| |&#9;&#10;&#13;|&lt;&amp;&apos;&quot;]]&gt;|ẞİ\u{202e}ǆ🌹|\u{ad}|%25_\\|=|\
    ..|../x|/|$long|$long$long$long|$id|localhost|localhost/r|example.net|conference.localhost|pubsub.localhost|\
    upload.localhost|proxy.localhost|vera@localhost|vera@localhost/desk|nobody@localhost|guest@localhost|\
    hall@conference.localhost|hall@conference.localhost/Hidden|hall@conference.localhost/Vera|\
    vault@conference.localhost|vault@conference.localhost/x|remote.example|paris@remote.example/r|diary";

/// The maximum number of mutations grows by one for every this many lines of input.
const LINES_PER_MUTATION: usize = 5;

/// libFuzzer's built-in mutator: `(buffer, length, max_length) -> new_length`.
type MutateBytes = fn(&mut [u8], usize, usize) -> usize;

/// Mutates line-based inputs, using the checked-in corpus as a dictionary.
pub struct Mutator {
    /// Every line in the corpus.
    lines: Vec<Vec<u8>>,
    mutate_bytes: MutateBytes,
}

/// A SplitMix64 PRNG, seeded by libFuzzer so that mutations are reproducible.
struct Random(u64);

impl Mutator {
    /// Creates a mutator from the target's corpus.
    #[must_use]
    pub fn new(target: &Target, mutate_bytes: MutateBytes) -> Self {
        let lines = target.corpus().into_iter().flat_map(|(_, input)| lines(&input));
        Self {
            lines: lines.collect(),
            mutate_bytes,
        }
    }

    /// Returns a copy of `input` with a few mutations, chosen deterministically from `seed`.
    #[must_use]
    pub fn mutate(&self, input: &[u8], seed: u32) -> Vec<u8> {
        let mut lines = lines(input);
        let random = &mut Random(seed.into());
        for _ in 0..=random.below(lines.len() / LINES_PER_MUTATION + 1) {
            let at = random.below(lines.len());
            let other = random.below(lines.len());
            // Borrow material from another line, either in this input or in the corpus.
            let first = random.below(self.lines.len());
            let donor = [&lines[other], &self.lines[first]][random.below(2)].clone();
            match random.below(16) {
                0 if lines.len() > 1 => drop(lines.remove(at)),
                1 => lines.insert(at, donor),
                2 => {
                    let excerpt = self.lines[first..].iter().take(1 + random.below(6));
                    lines.splice(at..at, excerpt.cloned());
                }
                _ => {
                    if let Some((range, new)) = self.pick_edit(&lines[at], &donor, random) {
                        lines[at].splice(range, new);
                    }
                }
            }
        }
        lines.join(&b'\n')
    }

    /// Picks a byte range in `line` and its replacement, possibly taken from `donor`.
    fn pick_edit(&self, line: &[u8], donor: &[u8], random: &mut Random) -> Option<(Range<usize>, Vec<u8>)> {
        let value = random.choose(values(line));
        let element = random.choose(elements(line));
        Some(match random.below(13) {
            0 => (0..line.len(), self.mutate_raw(line)),
            1 => (first_word(line), donor[first_word(donor)].to_vec()),
            2 => (element?, Vec::new()),
            3 => (element.clone()?, line[element?].repeat(2 + random.below(3))),
            4 => {
                let start = element?.start;
                (start..start, donor[random.choose(elements(donor))?].to_vec())
            }
            5 => (random.choose(attributes(line))?, Vec::new()),
            6 => {
                let start = random.choose(attributes(line))?.start;
                (start..start, donor[random.choose(attributes(donor))?].to_vec())
            }
            7 => (value.clone()?, self.mutate_raw(&line[value?])),
            8 | 9 => (value?, random.choose(INTERESTING_VALUES.split('|').collect())?.into()),
            10 => (value?, donor[random.choose(values(donor))?].to_vec()),
            // Swap in the donor's value for the same attribute.
            _ => {
                let attribute = random.choose(attributes(line))?;
                let name = line[attribute.clone()].split_inclusive(|byte| *byte == b'=').next()?;
                let mut others = attributes(donor);
                others.retain(|other| donor[other.clone()].starts_with(name));
                (attribute, donor[random.choose(others)?].to_vec())
            }
        })
    }

    fn mutate_raw(&self, bytes: &[u8]) -> Vec<u8> {
        let mut buffer = bytes.to_vec();
        let max_length = bytes.len() + 32;
        buffer.resize(max_length, 0);
        let length = (self.mutate_bytes)(&mut buffer, bytes.len(), max_length);
        buffer.truncate(length);
        buffer
    }
}

fn lines(input: &[u8]) -> Vec<Vec<u8>> {
    input.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect()
}

fn first_word(line: &[u8]) -> Range<usize> {
    0..line.iter().take_while(|byte| **byte != b' ').count()
}

/// Returns the ranges of quoted strings, text nodes and numbers.
fn values(line: &[u8]) -> Vec<Range<usize>> {
    let mut values = [between(line, b'\'', b'\''), between(line, b'"', b'"')].concat();
    values.extend(between(line, b'>', b'<').into_iter().filter(|text| !text.is_empty()));
    let mut start = 0;
    for word in line.split(|byte| b" ,:[]{}".contains(byte)) {
        if !word.is_empty() && word.iter().all(u8::is_ascii_digit) {
            values.push(start..start + word.len());
        }
        start += word.len() + 1;
    }
    values
}

/// Returns the ranges of attributes, including the leading space. Skips `xmlns`, since the server ignores unknown
/// namespaces.
fn attributes(line: &[u8]) -> Vec<Range<usize>> {
    let with_name = |value: Range<usize>| {
        let start = line[..value.start].iter().rposition(|byte| *byte == b' ')?;
        (!line[start..].starts_with(b" xmlns")).then_some(start..value.end + 1)
    };
    between(line, b'\'', b'\'').into_iter().filter_map(with_name).collect()
}

/// Returns the ranges of all non-root elements.
fn elements(line: &[u8]) -> Vec<Range<usize>> {
    let mut elements = Vec::new();
    let mut open = Vec::new();
    for tag in between(line, b'<', b'>') {
        if !line[tag.clone()].starts_with(b"/") {
            open.push(tag.start - 1);
        }
        let is_end = line[tag.clone()].starts_with(b"/") || line[tag.clone()].ends_with(b"/");
        if is_end
            && let Some(start) = open.pop()
            && !open.is_empty()
        {
            elements.push(start..tag.end + 1);
        }
    }
    elements
}

/// Returns the ranges enclosed by `open` and `close`, excluding the delimiters.
fn between(line: &[u8], open: u8, close: u8) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    let mut start = None;
    for (at, byte) in line.iter().enumerate() {
        match start {
            None if *byte == open => start = Some(at + 1),
            Some(first) if *byte == close => {
                parts.push(first..at);
                start = None;
            }
            _ => {}
        }
    }
    parts
}

impl Random {
    /// Returns a number in `0..end`, or 0 if the range is empty.
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from(mixed >> 33).unwrap_or_default() % end.max(1)
    }

    fn choose<T>(&mut self, choices: Vec<T>) -> Option<T> {
        let at = self.below(choices.len());
        choices.into_iter().nth(at)
    }
}

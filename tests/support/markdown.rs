//! The project's Markdown documents, as far as tests look at them: code, links and headings.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// Directory of the manual's chapters in the repository.
pub const CHAPTERS: &str = "web/manual/src";

/// A part of a document.
#[derive(Debug)]
pub struct Part {
    /// Its first line, from 1.
    pub line: usize,
    /// What it is.
    pub kind: Kind,
    /// Its text without markup.
    pub text: String,
}

/// Kinds of parts.
#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    /// A code block, with the words after its opening fence.
    Block(String),
    /// Commands that readers do not see: `<!-- test: COMMANDS -->`.
    Hidden,
    /// Code in a line of text.
    Code,
    /// The target of a link, or the source of an image.
    Link,
    /// A heading.
    Heading,
}

/// Absolute path of a file in the repository.
pub fn repository(path: impl AsRef<Path>) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests).join(path)
}

/// The code blocks of one kind in a chapter of the manual, for example `blocks("install.md", "sh package")`.
pub fn blocks(chapter: &str, kind: &str) -> Result<Vec<String>> {
    let kind = Kind::Block(kind.to_owned());
    let parts = read(&repository(CHAPTERS).join(chapter))?.into_iter();
    Ok(parts.filter(|part| part.kind == kind).map(|part| part.text).collect())
}

/// The parts of a document, in their order.
pub fn read(file: &Path) -> Result<Vec<Part>> {
    let source = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let (mut parts, mut gathered, mut info) = (Vec::new(), String::new(), String::new());
    for (event, range) in Parser::new_ext(&source, Options::ENABLE_TABLES).into_offset_iter() {
        let (kind, text) = match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(words))) => {
                (info, gathered) = (words.into_string(), String::new());
                continue;
            }
            Event::Start(Tag::CodeBlock(_) | Tag::Heading { .. } | Tag::HtmlBlock) => {
                (info, gathered) = (String::new(), String::new());
                continue;
            }
            Event::Text(text) | Event::Html(text) => {
                gathered += &text;
                continue;
            }
            Event::Code(code) => {
                gathered += &code;
                (Kind::Code, code.into_string())
            }
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                (Kind::Link, dest_url.into_string())
            }
            Event::End(TagEnd::CodeBlock) => (Kind::Block(info.clone()), gathered.clone()),
            Event::End(TagEnd::Heading(_)) => (Kind::Heading, gathered.clone()),
            Event::End(TagEnd::HtmlBlock) => match hidden_commands(&gathered) {
                Some(commands) => (Kind::Hidden, commands.to_owned()),
                None => continue,
            },
            _ => continue,
        };
        let line = source[..range.start].matches('\n').count() + 1;
        parts.push(Part { line, kind, text });
    }
    Ok(parts)
}

fn hidden_commands(html: &str) -> Option<&str> {
    html.trim().strip_prefix("<!-- test:")?.strip_suffix("-->")
}

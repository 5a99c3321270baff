//! Extracts code, links and headings from the project's Markdown documents.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// The manual's source directory, relative to the repository root.
pub const CHAPTERS: &str = "web/manual/src";

/// An element extracted from a Markdown document.
#[derive(Debug)]
pub struct Part {
    /// The 1-based line number where the element starts.
    pub line: usize,
    /// The element's type.
    pub kind: Kind,
    /// The content without markup, or the target for a link.
    pub text: String,
}

/// The Markdown elements that tests inspect.
#[derive(Debug, PartialEq, Eq)]
pub enum Kind {
    /// A code block with its info string, such as `sh package`.
    Block(String),
    /// Test commands hidden from readers: `<!-- test: COMMANDS -->`.
    Hidden,
    /// An inline code span.
    Code,
    /// A link target or image source.
    Link,
    /// A heading of any level.
    Heading,
}

/// Resolves `path` against the repository root.
pub fn repository(path: impl AsRef<Path>) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().unwrap_or(tests).join(path)
}

/// Returns a chapter's code blocks with the given info string, for example `blocks("install.md", "sh package")`.
pub fn blocks(chapter: &str, kind: &str) -> Result<Vec<String>> {
    let kind = Kind::Block(kind.to_owned());
    let parts = read(&repository(CHAPTERS).join(chapter))?.into_iter();
    Ok(parts.filter(|part| part.kind == kind).map(|part| part.text).collect())
}

/// Parses a Markdown file and returns its parts in document order.
pub fn read(file: &Path) -> Result<Vec<Part>> {
    let source = fs::read_to_string(file).with_context(|| format!("failed to read {}", file.display()))?;
    let mut parts = Vec::new();
    let mut buffer = String::new();
    let mut info = String::new();
    for (event, range) in Parser::new_ext(&source, Options::ENABLE_TABLES).into_offset_iter() {
        let (kind, text) = match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(words))) => {
                (info, buffer) = (words.into_string(), String::new());
                continue;
            }
            Event::Start(Tag::CodeBlock(_) | Tag::Heading { .. } | Tag::HtmlBlock) => {
                (info, buffer) = (String::new(), String::new());
                continue;
            }
            Event::Text(text) | Event::Html(text) => {
                buffer += &text;
                continue;
            }
            Event::Code(code) => {
                buffer += &code;
                (Kind::Code, code.into_string())
            }
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                (Kind::Link, dest_url.into_string())
            }
            Event::End(TagEnd::CodeBlock) => (Kind::Block(info.clone()), buffer.clone()),
            Event::End(TagEnd::Heading(_)) => (Kind::Heading, buffer.clone()),
            Event::End(TagEnd::HtmlBlock) => match hidden_commands(&buffer) {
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

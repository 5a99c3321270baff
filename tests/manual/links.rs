//! Checks links between documents. External URLs are not fetched.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use tests::support::markdown::{self, CHAPTERS, Kind, repository};

#[test]
fn links_and_anchors_resolve() -> Result<()> {
    let mut dead = Vec::new();
    let mut count = 0;
    for document in crate::documents()? {
        let parts = markdown::read(&document)?.into_iter();
        for link in parts.filter(|part| part.kind == Kind::Link && !part.text.starts_with("https://")) {
            count += 1;
            if let Err(error) = check_link(&document, &link.text) {
                dead.push(format!("{}:{}: {}: {error}", document.display(), link.line, link.text));
            }
        }
    }
    ensure!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
    ensure!(count > 100, "only {count} links were found");
    Ok(())
}

#[test]
fn summary_lists_every_chapter() -> Result<()> {
    let contents = repository(CHAPTERS).join("SUMMARY.md");
    let links = markdown::read(&contents)?.into_iter();
    let links = links.filter(|part| part.kind == Kind::Link);
    let listed: Vec<PathBuf> = links.map(|link| contents.with_file_name(link.text)).collect();
    for chapter in crate::documents_in(&repository(CHAPTERS))? {
        let is_listed = chapter == contents || listed.contains(&chapter);
        ensure!(is_listed, "SUMMARY.md does not list {}", chapter.display());
    }
    Ok(())
}

fn check_link(document: &Path, link: &str) -> Result<()> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => document.to_owned(),
        _ => document.with_file_name(path),
    };
    let target = target.canonicalize().context("file not found")?;
    let manual = repository(CHAPTERS).canonicalize()?;
    ensure!(
        !document.canonicalize()?.starts_with(&manual) || target.starts_with(&manual),
        "the manual is packaged on its own and must not link to other files"
    );
    ensure!(
        anchor.is_empty() || anchors(&target)?.iter().any(|known| known == anchor),
        "heading not found"
    );
    Ok(())
}

/// Returns the heading anchors that mdBook and GitHub generate for a document. Duplicates get a numeric suffix.
fn anchors(document: &Path) -> Result<Vec<String>> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    let anchor = |heading: markdown::Part| {
        let mut name = heading.text.to_lowercase().replace(' ', "-");
        name.retain(|ch| ch.is_alphanumeric() || "-_".contains(ch));
        let earlier = counts.entry(name.clone()).and_modify(|count| *count += 1).or_default();
        match earlier {
            0 => name,
            _ => format!("{name}-{earlier}"),
        }
    };
    let parts = markdown::read(document)?.into_iter();
    Ok(parts.filter(|part| part.kind == Kind::Heading).map(anchor).collect())
}

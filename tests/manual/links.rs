//! Links between documents. Addresses on the internet are not tried.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use tests::support::markdown::{self, CHAPTERS, Kind, repository};

#[test]
fn no_link_or_anchor_is_dead() -> Result<()> {
    let (mut dead, mut count) = (Vec::new(), 0);
    for document in crate::documents()? {
        let parts = markdown::read(&document)?.into_iter();
        for link in parts.filter(|part| part.kind == Kind::Link && !part.text.starts_with("https://")) {
            count += 1;
            if let Err(why) = follow(&document, &link.text) {
                dead.push(format!("{}:{}: {}: {why}", document.display(), link.line, link.text));
            }
        }
    }
    ensure!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
    ensure!(count > 100, "only {count} links were found");
    Ok(())
}

#[test]
fn the_contents_list_every_chapter() -> Result<()> {
    let contents = repository(CHAPTERS).join("SUMMARY.md");
    let links = markdown::read(&contents)?.into_iter();
    let links = links.filter(|part| part.kind == Kind::Link);
    let listed: Vec<PathBuf> = links.map(|link| contents.with_file_name(link.text)).collect();
    for chapter in crate::documents_in(&repository(CHAPTERS))? {
        let is_listed = chapter == contents || listed.contains(&chapter);
        ensure!(is_listed, "SUMMARY.md lacks {}", chapter.display());
    }
    Ok(())
}

fn follow(document: &Path, link: &str) -> Result<()> {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match path {
        "" => document.to_owned(),
        _ => document.with_file_name(path),
    };
    let target = target.canonicalize().context("there is no such file")?;
    let manual = repository(CHAPTERS).canonicalize()?;
    ensure!(
        !document.canonicalize()?.starts_with(&manual) || target.starts_with(&manual),
        "the packages have only the manual, so its links must stay in it"
    );
    ensure!(
        anchor.is_empty() || anchors(&target)?.iter().any(|known| known == anchor),
        "there is no such heading"
    );
    Ok(())
}

/// The anchors that mdBook and GitHub give to the headings of a document. Repeated ones get a number.
fn anchors(document: &Path) -> Result<Vec<String>> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    let anchor = |heading: markdown::Part| {
        let mut name = heading.text.to_lowercase().replace(' ', "-");
        name.retain(|sign| sign.is_alphanumeric() || "-_".contains(sign));
        let earlier = counts.entry(name.clone()).and_modify(|count| *count += 1).or_default();
        match earlier {
            0 => name,
            _ => format!("{name}-{earlier}"),
        }
    };
    let parts = markdown::read(document)?.into_iter();
    Ok(parts.filter(|part| part.kind == Kind::Heading).map(anchor).collect())
}

//! The manual as served by the admin console: every page links to its chapter, and search works in a browser.

use std::{collections::BTreeSet, fs};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use tests::support::{
    process::{Home, Server},
    tools,
};

use crate::{browser::Browser, chromium::Chromium, fixture::Fixture};

/// Enters a query in the search box and returns the chapters of the first three results.
const TOP_CHAPTERS: &str = "
    const field = document.querySelector('#mdbook-searchbar');
    field.value = arguments[0];
    field.dispatchEvent(new Event('input', { bubbles: true }));
    const links = Array.from(document.querySelectorAll('#mdbook-searchresults a')).slice(0, 3);
    return links.map((link) => link.pathname.replace('/manual/', '').replace('.html', ''))";

/// Returns the link targets on a page that begin with `prefix`.
fn links<'page>(page: &'page str, prefix: &'page str) -> impl Iterator<Item = &'page str> {
    let urls = page.split("href=\"").filter_map(|rest| rest.split('"').next());
    urls.filter(move |url| url.starts_with(prefix))
}

#[test]
fn every_page_links_to_existing_chapter() -> Result<()> {
    testenv::Prerequisite::Manual.require()?;
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut anonymous = fixture.anonymous();
    // Even "not found" pages have the link, so dummy path parameters will do. Downloads, redirects and event streams
    // are skipped.
    let routes = console::table().into_iter().filter(|route| route.method == "GET");
    let routes = routes.filter(|route| {
        !["/events", "/export", "/download", "/picture", "/chat"]
            .iter()
            .any(|end| route.path.ends_with(end))
    });
    let mut paths: Vec<String> = routes.map(|route| route.path.replace(['{', '}'], "")).collect();
    paths.extend(links(&owner.get("/settings").body, "/settings/").map(str::to_owned));
    let mut pages: Vec<_> = paths.iter().map(|path| (path.as_str(), owner.get(path).body)).collect();
    pages.push(("/login", anonymous.get("/login").body));
    let unconfigured = Server::start()?;
    let setup = Browser::new(unconfigured.addresses().admin.unwrap()).get("/setup");
    pages.push(("/setup", setup.body));

    let mut chapters = BTreeSet::new();
    for (path, page) in &pages {
        let has_chapter = links(page, "/manual/").any(|link| link != "/manual/index.html");
        ensure!(
            has_chapter,
            "{path} has no chapter: see crates/admin/console/src/manual.rs"
        );
        chapters.extend(links(page, "/manual/"));
    }
    for link in chapters {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let chapter = anonymous.get(file);
        ensure!(chapter.status == 200, "{link}: {}", chapter.body);
        let has_anchor = anchor.is_empty() || chapter.body.contains(&format!("id=\"{anchor}\""));
        ensure!(has_anchor, "{link}: heading not found");
    }
    Ok(())
}

#[test]
fn only_manual_files_are_served() -> Result<()> {
    testenv::Prerequisite::Manual.require()?;
    let server = Server::start()?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    assert_eq!(browser.get("/manual/reference/openapi.json").status, 200);
    for path in [
        "../manual/index.html",
        "%2e%2e/manual/index.html",
        "..%2fweb-client%2fpackage.json",
        "nothing.html",
        "reference",
    ] {
        browser.get(&format!("/manual/{path}")).says(404, "Page not found");
    }
    Ok(())
}

#[test]
fn missing_manual_explains_how_to_build_it() -> Result<()> {
    // The binary looks for the manual relative to its real path, so a symbolic link would not hide it.
    let prefix = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let relocated = prefix.path().join("bin/hearth");
    fs::create_dir(prefix.path().join("bin"))?;
    let binary = tools::hearth()?;
    fs::hard_link(&binary, &relocated).or_else(|_| fs::copy(&binary, &relocated).map(drop))?;
    let script = format!("shift; exec {} \"$@\"", relocated.display());
    let wrapper = ["sh", "-c", &script, "sh"].map(str::to_owned);
    let server = Home::new()?.with_wrapper(wrapper.to_vec()).start()?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    browser.get("/manual/cluster.html").says(404, "cargo xtask manual");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_works_in_browser_and_injected_scripts_are_blocked() -> Result<()> {
    testenv::Prerequisite::Manual.require()?;
    let server = Server::start()?;
    let console = server.addresses().admin.context("admin console is not listening")?;
    let browser = Chromium::start().await?;
    browser.open(&format!("http://{console}/manual/")).await?;
    browser.click("#mdbook-search-toggle").await?;
    browser.type_into("#mdbook-searchbar", "coturn").await?;
    browser
        .until_selector("#mdbook-searchresults a[href*='calls.html']")
        .await?;

    let inject = "const script = document.createElement('script'); script.text = 'window.ran = true'; \
                  document.body.append(script); return window.ran === true";
    let has_run = browser.page.execute(inject, Vec::new()).await?;
    ensure!(has_run == json!(false), "the injected script ran");
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn search_ranks_the_right_chapter_in_the_top_three() -> Result<()> {
    testenv::Prerequisite::Manual.require()?;
    let server = Server::start()?;
    let console = server.addresses().admin.context("admin console is not listening")?;
    let browser = Chromium::start().await?;
    // The first result shows that the index has loaded. Later searches are synchronous.
    let url = format!("http://{console}/manual/zh-CN/cluster.html?search=集群");
    browser.open(&url).await?;
    browser.until_selector("#mdbook-searchresults a").await?;

    let mut misses = Vec::new();
    let lines = include_str!("manual_search.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (query, expected) = line
            .split_once(" = ")
            .with_context(|| format!("malformed line: {line}"))?;
        let found = browser.page.execute(TOP_CHAPTERS, vec![json!(query)]).await?;
        let found: BTreeSet<String> = serde_json::from_value(found)?;
        if !expected.split(' ').any(|chapter| found.contains(chapter)) {
            misses.push(format!("{query}: expected {expected}, found {found:?}"));
        }
    }
    ensure!(
        misses.is_empty(),
        "searches missed their chapter:\n{}",
        misses.join("\n")
    );

    browser.check_csp().await?;
    browser.close().await
}

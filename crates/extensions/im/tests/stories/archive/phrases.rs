//! Full-text search (XEP-0431) for phrases, emoji and scripts without word boundaries.

use storage::StoredMessage;
use testkit::test_router::{Client, Harness};

use super::{harness_with, query};
use crate::offline::ROMEO;

const FIELD: &str = "{urn:xmpp:fulltext:0}fulltext";
/// More messages than a search scans before it switches to the index.
const BEYOND_SCAN: usize = 1100;

async fn archive_with<'a>(texts: impl IntoIterator<Item = &'a str>) -> (Harness, Client) {
    let harness = harness_with(|archive| archive.has_full_text = true).await;
    let romeo = harness.online(ROMEO).await;
    let log = harness.router.storage().log();
    for (number, text) in texts.into_iter().enumerate() {
        let stanza = format!("<message type='chat'><body>{text}</body></message>");
        let row = StoredMessage {
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(romeo.session.account.id, log.next_id(), "juliet@localhost", stanza)
        };
        log.append(row).expect("queue should have capacity");
        if number % 500 == 0 {
            log.flush().await.expect("database call should succeed");
        }
    }
    let indexed = log.update_search_index(protocol::xep::full_text::searchable_text, u64::MAX);
    indexed.await.expect("database call should succeed");
    (harness, romeo)
}

/// Pages through all results in one direction. Returns them oldest first, along with the number of pages.
async fn search_all(client: &mut Client, text: &str, is_backward: bool) -> (Vec<String>, usize) {
    let mut found = Vec::new();
    let mut cursor = if is_backward { "<before/>" } else { "" }.to_owned();
    for pages in 1..10 {
        let page = query(client, &[(FIELD, text)], &format!("<max>1</max>{cursor}")).await;
        let page = page.expect("a page");
        let at = if is_backward { 0 } else { found.len() };
        found.splice(at..at, page.texts().into_iter().map(str::to_owned));
        if page.is_complete() {
            return (found, pages);
        }
        cursor = match is_backward {
            true => format!("<before>{}</before>", page.rsm("first").expect("a cursor")),
            false => format!("<after>{}</after>", page.rsm("last").expect("a cursor")),
        };
    }
    panic!("the search for {text} does not end: {found:?}");
}

#[tokio::test]
async fn scan_and_index_find_the_same_phrases() {
    let texts = [
        "我明天去上海出差",
        "海上的风很大",
        "海边有人在上课",
        "회의실에서 만나요",
        "新iPhone在上海发布👍",
        "to be or not",
        "not to say be",
    ];
    let filler = std::iter::repeat_n("filler", BEYOND_SCAN);
    let (_harness, mut romeo) = archive_with(texts.into_iter().chain(filler)).await;
    for (text, expected) in [
        ("上海", &[0, 4][..]),
        ("海", &[0, 1, 2, 4]),
        ("上海 出差", &[0]),
        ("회의", &[3]),
        ("👍", &[4]),
        ("iphone在上海", &[4]),
        ("\"to be\"", &[5]),
        ("to be", &[5, 6]),
        ("上海风", &[]),
    ] {
        let expected: Vec<&str> = expected.iter().map(|index| texts[*index]).collect();
        // Paging forward scans the oldest messages, whereas paging backward reaches them through the index.
        for is_backward in [false, true] {
            let (found, pages) = search_all(&mut romeo, text, is_backward).await;
            assert_eq!(found, expected, "{text}");
            assert_eq!(pages, expected.len().max(1), "{text}");
        }
        for rsm in ["", "<max>0</max>"] {
            let page = query(&mut romeo, &[(FIELD, text)], rsm).await.expect("a page");
            assert_eq!(page.rsm("count"), Some(expected.len().to_string()), "{text} {rsm}");
        }
    }
}

#[tokio::test]
async fn search_among_many_near_misses_continues_on_the_next_page() {
    let near_misses = std::iter::repeat_n("上海的海市", 5200);
    let (_harness, mut romeo) = archive_with(["上海市"].into_iter().chain(near_misses)).await;
    let (found, pages) = search_all(&mut romeo, "上海市", true).await;
    assert_eq!(found, ["上海市"]);
    assert_eq!(pages, 2, "one page should not examine the whole archive");

    let count = query(&mut romeo, &[(FIELD, "上海市")], "<max>0</max>")
        .await
        .expect("a page");
    assert_eq!((count.rsm("count"), count.is_complete()), (None, false));
}

#[tokio::test]
async fn search_fields_of_other_servers_are_accepted() {
    let (_harness, mut romeo) = archive_with(["balcony", "orchard"]).await;
    for field in ["withtext", "search", "full-text-search"] {
        let page = query(&mut romeo, &[(field, "orchard")], "").await.expect(field);
        assert_eq!(page.texts(), ["orchard"]);
    }
}

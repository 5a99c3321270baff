//! Checks that names and messages indexed by 0.1.0 become searchable under the current rules.

use anyhow::{Context as _, Result, ensure};
use protocol::xep::full_text::searchable_text;
use storage::{AccountId, ArchiveFilter, Options, PageEnd, SearchTerms, Storage};
use testkit::databases::{Kind, TestDatabase};
use tests::support::{monitoring::until, tools};

use crate::{home, load};

/// Juliet's ID in the saved databases.
const JULIET: i64 = 1;

async fn saved_database(kind: Kind) -> Result<TestDatabase> {
    load(kind, &tools::source("upgrade/databases/0.1.0")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_names_are_indexed_after_upgrade() -> Result<()> {
    let card =
        "'<vCard xmlns=\"vcard-temp\"><FN>张伟明 (销售)</FN><N><FAMILY>张</FAMILY><GIVEN>伟明</GIVEN></N></vCard>'";
    for kind in Kind::ALL {
        let database = saved_database(kind).await?;
        let xml = match kind {
            Kind::Sqlite => format!("CAST({card} AS blob)"),
            Kind::Postgres => format!("convert_to({card}, 'UTF8')"),
            Kind::Mysql => card.to_owned(),
        };
        database
            .execute(&format!(
                "UPDATE vcards SET xml = {xml} WHERE account_id = {JULIET}; \
             UPDATE vcard_names SET first_name = '伟明', first_name_folded = '伟明', last_name = '张', \
             last_name_folded = '张' WHERE account_id = {JULIET}"
            ))
            .await?;

        let server = home(&database)?.start()?;
        until(|| {
            let found = server.home().hearth(&["account", "find", "张伟明"], "")?;
            ensure!(found.contains("juliet@") && found.contains("张伟明 (销售)"), "{found}");
            Ok(())
        })
        .context(kind)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_text_index_is_rebuilt_after_upgrade() -> Result<()> {
    for kind in Kind::ALL {
        let database = saved_database(kind).await?;
        let id = if kind == Kind::Sqlite { "rowid" } else { "id" };
        // 0.1.0 indexed single Chinese characters, and no emoji.
        database.execute(&format!(
            "DELETE FROM message_words; \
             INSERT INTO message_words ({id}, words) SELECT id, 'o0_1__07f57 o0_1__05bc6 o0_1__06b27' FROM message_log; \
             UPDATE counters SET value = (SELECT MAX(id) FROM message_log) WHERE name = 'message_words'"
        )).await?;

        let storage = Storage::open(&Options::new(database.url())).await?;
        let log = storage.log();
        log.update_search_index(searchable_text, u64::MAX).await?;
        for text in ["罗密欧", "🌹"] {
            let terms = SearchTerms::parse(text);
            let all = ArchiveFilter::default();
            let found = log
                .search(AccountId::new(JULIET).into(), &all, &terms, PageEnd::Newest, 10)
                .await?;
            ensure!(!found.rows.is_empty(), "{kind}: {text} was not found");
        }
    }
    Ok(())
}

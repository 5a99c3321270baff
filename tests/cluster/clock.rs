//! Checks that timestamps recover after a node's clock has been far ahead.

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid};
use storage::{Clock, LogId, LogOwner, Options, Storage, StoredMessage, SystemClock};
use testkit::databases::{Kind, fresh};
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{TestUser, chat, groupchat},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_recover_from_future_log_id() -> Result<()> {
    let database = fresh(Kind::Postgres).await?;
    let storage = Storage::open(&Options::new(database.url())).await?;
    let ahead = LogId::first_at(storage::time(SystemClock.now().as_microsecond() + 20 * 3_600_000_000));
    let row = StoredMessage::archived(LogOwner::Room(i64::MAX), ahead, "romeo@localhost", "<message/>");
    storage.log().append(row)?.await?;
    storage.close().await?;

    let mut fleet = Fleet::prepare_on(database.url(), 2)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    fleet.form_cluster(&["romeo", "juliet"]).await?;

    let mut romeo = fleet.go_online(1, "romeo").await?;
    romeo
        .send(chat(&format!("juliet@{DOMAIN}").parse()?, "good night"))
        .await;
    let query = "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>";
    romeo.send(query).await;
    expect_current_stamp(&mut romeo, "urn:xmpp:forward").await?;
    let mut juliet = fleet.go_online(2, "juliet").await?;
    expect_current_stamp(&mut juliet, "good night").await?;

    // Joining again replays the history.
    let room: Jid = format!("garden@conference.{DOMAIN}").parse()?;
    let join = format!("<presence to='{room}/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>");
    romeo
        .send(format!("{join}{}{join}", groupchat(&room, "good morning")))
        .await;
    expect_current_stamp(&mut romeo, "good morning").await?;
    fleet.finish()
}

/// Waits for a delayed stanza that contains `text`, and checks its timestamp.
async fn expect_current_stamp(user: &mut TestUser, text: &str) -> Result<()> {
    let matches = |stanza: &Element| stanza.to_xml().contains(text) && stanza.to_xml().contains("stamp='");
    let received = user.expect(text, TIMEOUT, matches).await?;
    let xml = received.element.context("the stream ended")?.to_xml();
    let stamp = xml.split("stamp='").nth(1).and_then(|rest| rest.split('\'').next());
    let stamp = stamp
        .and_then(protocol::xep::datetime::parse)
        .context("invalid stamp")?;
    ensure!(
        stamp.duration_since(SystemClock.now()).as_hours() == 0,
        "wrong time: {xml}"
    );
    Ok(())
}

//! A message that bounces during a database outage stays unacknowledged if the bounce is lost.

use anyhow::{Result, ensure};
use protocol::Jid;
use testkit::{
    client::Connect,
    databases::{Durability, Kind, Server},
    sm_client::SmClient,
};
use tests::support::process::{DOMAIN, Home};
use tokio::task::block_in_place;

use crate::PASSWORD;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_resumption_does_not_ack_message_with_lost_bounce() -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let home = Home::new()?
        .with("HEARTH_DATABASE__URL", &database.url())
        .with_database()?;
    home.add_account("romeo", PASSWORD)?;
    home.add_account("juliet", PASSWORD)?;
    let server = home.start()?;
    let address = server.addresses().c2s_tls;
    let sender: Jid = format!("romeo@{DOMAIN}").parse()?;
    let recipient: Jid = format!("juliet@{DOMAIN}").parse()?;
    let login = Connect::DirectTls(address).log_in(&sender, PASSWORD).await;
    let bound = login.expect("login should succeed").bind("phone").await;
    let mut romeo = SmClient::enable(bound.expect("bind should succeed")).await;

    block_in_place(|| database.stop())?;
    romeo.send_numbered(&recipient, [1]).await;
    let bounce = romeo.stanza().await;
    ensure!(bounce.get("type") == Some("error"), "{}", bounce.to_xml());
    block_in_place(|| database.restart())?;
    // Wait for the sender's archive row to commit, since that alone would hold back the ack count.
    romeo.settle().await;
    romeo.wire.send("</stream:stream>").await;
    romeo.wait_for_close().await;

    // As far as the server can tell, none of its output has arrived.
    let mut lost = romeo.drop_connection();
    lost.received = 0;
    let login = Connect::DirectTls(address).log_in(&sender, PASSWORD).await;
    let reply = lost
        .request_resume_on(&mut login.expect("login should succeed after the outage").wire)
        .await;
    ensure!(reply.name == "failed" && reply.get("h").is_none(), "{}", reply.to_xml());
    Ok(())
}

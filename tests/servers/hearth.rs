//! Federation between two Hearth servers.

use anyhow::Result;
use protocol::ns;
use testkit::client::Connect;
use tests::support::{ports, process::DOMAIN};

use crate::users::{PASSWORD, check_chat_and_presence, federated_home, online, start_server, visit_room};

/// The remote server's domain.
const VERONA: &str = "verona.test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn federation_works_until_domain_is_blocked() -> Result<()> {
    let remote_port = ports::reserve()?;
    let (local, local_port) = start_server(VERONA, remote_port)?;
    let routes = format!("{DOMAIN}=127.0.0.1:{local_port},conference.{DOMAIN}=127.0.0.1:{local_port}");
    let remote = federated_home(&routes, remote_port)?
        .with("HEARTH_DOMAIN", VERONA)
        .start()?;
    let account = format!("romeo@{VERONA}");
    let add = ["account", "add", &account, "--password-stdin"];
    remote.home().hearth(&add, &format!("{PASSWORD}\n"))?;

    let local_connect = Connect::DirectTls(local.addresses().c2s_tls);
    let remote_connect = Connect::DirectTls(remote.addresses().c2s_tls);
    let mut juliet = online(local_connect, &format!("juliet@{DOMAIN}")).await;
    let mut romeo = online(remote_connect, &account).await;
    visit_room(&local, &mut romeo).await?;
    check_chat_and_presence(&mut juliet, romeo).await;

    let tested = local.home().hearth(&["s2s", "test", VERONA], "")?;
    assert!(tested.contains("responded in"), "{tested}");
    let listed = local.home().hearth(&["s2s", "list"], "")?;
    assert!(listed.contains(VERONA) && listed.contains("open"), "{listed}");
    local.home().hearth(&["s2s", "block", VERONA], "")?;
    let question = format!("<message to='{account}' type='chat' id='b'><body>Romeo?</body></message>");
    juliet.send(question).await;
    let response = juliet.receive(|it| it.get("id") == Some("b")).await;
    let error = response.find("error", ns::CLIENT).unwrap();
    assert!(
        error.find("not-allowed", ns::STANZA_ERRORS).is_some(),
        "{}",
        response.to_xml()
    );
    Ok(())
}

//! Federation between two Hearth servers.

use anyhow::Result;
use protocol::ns;
use testkit::client::Connect;
use tests::support::{ports, process::DOMAIN};

use crate::people::{PASSWORD, configured, meet, online, start_server, visit_room};

/// The remote server's domain.
const VERONA: &str = "verona.test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn people_on_two_servers_meet_and_a_blocked_domain_is_gone() -> Result<()> {
    let far_port = ports::free()?;
    let (near, near_port) = start_server(VERONA, far_port)?;
    let routes = format!("{DOMAIN}=127.0.0.1:{near_port},conference.{DOMAIN}=127.0.0.1:{near_port}");
    let far = configured(&routes, far_port)?.with("HEARTH_DOMAIN", VERONA).start()?;
    let account = format!("romeo@{VERONA}");
    let add = ["account", "add", &account, "--password-stdin"];
    far.home().hearth(&add, &format!("{PASSWORD}\n"))?;

    let (near_connect, far_connect) = (
        Connect::DirectTls(near.addresses().c2s_tls),
        Connect::DirectTls(far.addresses().c2s_tls),
    );
    let mut juliet = online(near_connect, &format!("juliet@{DOMAIN}")).await;
    let mut romeo = online(far_connect, &account).await;
    visit_room(&near, &mut romeo).await?;
    meet(&mut juliet, romeo).await;

    let tested = near.home().hearth(&["s2s", "test", VERONA], "")?;
    assert!(tested.contains("has answered"), "{tested}");
    let listed = near.home().hearth(&["s2s", "list"], "")?;
    assert!(listed.contains(VERONA) && listed.contains("open"), "{listed}");
    near.home().hearth(&["s2s", "block", VERONA], "")?;
    let question = format!("<message to='{account}' type='chat' id='b'><body>Romeo?</body></message>");
    juliet.send(question).await;
    let answer = juliet.receive(|it| it.get("id") == Some("b")).await;
    let error = answer.find("error", ns::CLIENT).unwrap();
    assert!(
        error.find("not-allowed", ns::STANZA_ERRORS).is_some(),
        "{}",
        answer.to_xml()
    );
    Ok(())
}

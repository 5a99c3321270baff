//! A hibernating phone stays in its room while systemd restarts the server, using the package's default configuration.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, ensure};
use protocol::xep::component::handshake;
use protocol::{Element, ns};
use testkit::client::{Client, Connect};
use testkit::sm_client::SmClient;
use testkit::test_rooms::join;
use testkit::wire::DEADLINE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::DEB;
use crate::fixture::PASSWORD;
use crate::machine::Machine;
use crate::support::block_on;

const ROOM: &str = "garden@conference.localhost";
const PUSH_SERVICE: &str = "push.localhost";
const TEXT: &str = "Your lady mother is coming";

/// A push service (XEP-0357) that is connected as a component.
struct PushService(TcpStream);

impl PushService {
    async fn connect(secret: &str) -> Result<Self> {
        let mut service = Self(TcpStream::connect((Ipv4Addr::LOCALHOST, 5275)).await?);
        let namespaces = format!("xmlns='{}' xmlns:stream='{}'", ns::COMPONENT, ns::STREAM);
        let header = format!("<stream:stream {namespaces} to='{PUSH_SERVICE}'>");
        service.0.write_all(header.as_bytes()).await?;
        service.read_until(" id='").await?;
        let digest = handshake(service.read_until("'").await?.trim_end_matches('\''), secret);
        (service
            .0
            .write_all(format!("<handshake>{digest}</handshake>").as_bytes()))
        .await?;
        service.read_until("<handshake").await?;
        Ok(service)
    }

    async fn read_until(&mut self, end: &str) -> Result<String> {
        let mut read = Vec::new();
        while !read.ends_with(end.as_bytes()) {
            let byte = timeout(DEADLINE, self.0.read_u8()).await;
            read.push(byte.with_context(|| format!("push service timed out waiting for {end}"))??);
        }
        Ok(String::from_utf8(read)?)
    }
}

async fn log_in_and_join(name: &str) -> Result<Client> {
    let connect = Connect::DirectTls(SocketAddr::from((Ipv4Addr::LOCALHOST, 5223)));
    let unbound = connect.log_in(&format!("{name}@localhost").parse()?, PASSWORD).await;
    let bound = unbound.ok().context("login failed")?.bind("phone").await;
    let mut client = bound.ok().context("bind failed")?;
    client.send_initial_presence().await;
    client.send(join(&format!("{ROOM}/{name}"))).await;
    client.receive(|it| it.find("subject", ns::CLIENT).is_some()).await;
    Ok(client)
}

fn has_text(message: &Element) -> bool {
    (message.find("body", ns::CLIENT)).is_some_and(|body| body.own_text() == TEXT)
}

#[test]
fn hibernating_phone_survives_service_restart() -> Result<()> {
    Machine::test(DEB, |machine| {
        machine.run(&format!(
            "apt install ./hearth_*.deb; echo '{PASSWORD}' >/tmp/password
             for name in juliet nurse; do hearth account add $name@localhost --password-file /tmp/password; done
             hearth room create {ROOM} --owner juliet@localhost"
        ))?;
        let component = machine.run(&format!("hearth component add {PUSH_SERVICE} --json 2>/dev/null"))?;
        let component: serde_json::Value = serde_json::from_str(&component)?;
        let secret = component["secret"].as_str().context("the component has no secret")?;
        block_on(async {
            let mut phone = log_in_and_join("juliet").await?;
            let enable = format!("<enable xmlns='{}' jid='{PUSH_SERVICE}' node='phone'/>", ns::PUSH);
            ensure!(phone.send_iq("set", None, &enable).await.get("type") == Some("result"));
            let mut phone = SmClient::enable(phone).await;
            phone.acknowledge().await;
            drop(phone.drop_connection());

            block_in_place(|| machine.run("systemctl restart hearth"))?;
            let mut service = PushService::connect(secret).await?;
            let mut nurse = log_in_and_join("nurse").await?;
            let occupant = format!("{ROOM}/juliet");
            nurse.receive(|it| it.get("from") == Some(&occupant)).await;
            (nurse.send(format!(
                "<message to='{ROOM}' type='groupchat' id='m'><body>{TEXT}</body></message>"
            )))
            .await;
            let notification = service.read_until("</iq>").await?;
            ensure!(notification.contains("node='phone'") && !notification.contains(TEXT));

            let found = log_in_and_join("juliet").await?.receive_all().await;
            ensure!(found.iter().filter(|it| has_text(it)).count() == 1, "{found:?}");
            Ok(())
        })
    })
}

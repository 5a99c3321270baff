//! Logging out a device revokes every stream that authenticated with its FAST token (XEP-0484).

use anyhow::{Context as _, Result, ensure};
use protocol::{
    Element, Jid, ns,
    sasl::{hashed_token, payload},
};
use testkit::{
    client::{Client, Connect},
    server::{HOST, PASSWORD, Server},
    sm_client::SmClient,
    wire::Wire,
};

const MECHANISM: &str = "HT-SHA-256-NONE";
const PHONE: &str = "d4565fa7-4d72-4749-b3d3-740edbf87770";

/// An account with a laptop that is online, and a phone that has a token but has never bound a resource.
struct Fixture {
    server: Server,
    account: Jid,
    laptop: Client,
    token: String,
}

#[tokio::test]
async fn logout_closes_all_device_resources() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let mut wires = [fixture.bound("hidden").await?, fixture.bound("phone").await?];

    fixture.log_phone_out().await?;
    for wire in &mut wires {
        ensure_closed(&wire.element().await)?;
    }
    fixture.laptop.receive_all().await;
    Ok(())
}

#[tokio::test]
async fn stream_authenticated_before_logout_cannot_bind() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let _phone = fixture.bound("phone").await?;
    let mut unbound = fixture.unbound().await?;

    fixture.log_phone_out().await?;
    ensure_closed(&bind(&mut unbound, "late").await)
}

#[tokio::test]
async fn stream_authenticated_before_logout_cannot_resume() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    let _phone = fixture.bound("phone").await?;
    let mut unbound = fixture.unbound().await?;
    let lost = SmClient::enable(fixture.server.client(&fixture.account, "desk").await)
        .await
        .drop_connection();

    fixture.log_phone_out().await?;
    ensure_closed(&lost.request_resume_on(&mut unbound).await)
}

#[tokio::test]
async fn token_fetched_without_binding_is_listed_and_revocable() -> Result<()> {
    let mut fixture = Fixture::new().await?;
    fixture.unbound().await?;

    fixture.log_phone_out().await?;
    ensure!(fixture.unbound().await.is_err(), "the token still works");
    Ok(())
}

#[tokio::test]
async fn device_password_client_id_gets_no_token() -> Result<()> {
    let fixture = Fixture::new().await?;
    let token = request_token(&fixture.server, &fixture.account, "~device-0123456789").await?;
    ensure!(
        token.is_none(),
        "sessions using this token would not belong to any device"
    );
    Ok(())
}

impl Fixture {
    async fn new() -> Result<Self> {
        let server = Server::start().await;
        let account = server.account("juliet").await;
        Ok(Self {
            laptop: server.client(&account, "laptop").await,
            token: request_token(&server, &account, PHONE).await?.context("no token")?,
            server,
            account,
        })
    }

    async fn unbound(&self) -> Result<Wire> {
        let initial = hashed_token::initiator_message(self.account.local().unwrap_or_default(), &self.token, &[]);
        let extra = format!("<user-agent id='{PHONE}'/><fast xmlns='{}'/>", ns::FAST);
        Ok(authenticate(&self.server, MECHANISM, &initial, &extra).await?.0)
    }

    async fn bound(&self, resource: &str) -> Result<Wire> {
        let mut wire = self.unbound().await?;
        ensure!(bind(&mut wire, resource).await.get("type") == Some("result"));
        Ok(wire)
    }

    /// Revokes the phone's access from the laptop (XEP-0494).
    async fn log_phone_out(&mut self) -> Result<()> {
        let list = format!("<list xmlns='{}'/>", ns::CLIENT_ACCESS);
        let list = self.laptop.send_iq("get", None, &list).await;
        let mut clients = list.elements().flat_map(Element::elements);
        let phone = clients.find(|client| client.to_xml().contains("<fast"));
        let id = phone
            .and_then(|phone| phone.get("id"))
            .context("the token is not listed")?;

        let revoke = format!("<revoke xmlns='{}' id='{id}'/>", ns::CLIENT_ACCESS);
        ensure!(self.laptop.send_iq("set", None, &revoke).await.get("type") == Some("result"));
        Ok(())
    }
}

async fn request_token(server: &Server, account: &Jid, client: &str) -> Result<Option<String>> {
    let initial = format!("\0{}\0{PASSWORD}", account.local().unwrap_or_default());
    let extra = format!(
        "<user-agent id='{client}'/><request-token xmlns='{}' mechanism='{MECHANISM}'/>",
        ns::FAST
    );
    let (_, success) = authenticate(server, "PLAIN", initial.as_bytes(), &extra).await?;
    let token = success.find("token", ns::FAST).and_then(|token| token.get("token"));
    Ok(token.map(str::to_owned))
}

async fn authenticate(server: &Server, mechanism: &str, initial: &[u8], extra: &str) -> Result<(Wire, Element)> {
    let (mut wire, _) = Connect::DirectTls(server.direct_tls).open(HOST).await;
    wire.send(format!(
        "<authenticate xmlns='{}' mechanism='{mechanism}'><initial-response>{}</initial-response>{extra}</authenticate>",
        ns::SASL2,
        payload::encode_initial(initial)
    ))
    .await;
    let response = wire.element().await;
    ensure!(response.is("success", ns::SASL2), "{}", response.to_xml());
    let _features = wire.element().await;
    Ok((wire, response))
}

async fn bind(wire: &mut Wire, resource: &str) -> Element {
    let bind = format!("<bind xmlns='{}'><resource>{resource}</resource></bind>", ns::BIND);
    wire.send(format!("<iq type='set' id='b'>{bind}</iq>")).await;
    wire.element().await
}

fn ensure_closed(response: &Element) -> Result<()> {
    ensure!(
        response.is("error", ns::STREAM),
        "the stream is still usable: {}",
        response.to_xml()
    );
    Ok(())
}

//! When access is revoked directly in the database, a single resync must end every kind of session.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use auth::DeviceSecret;
use http_server::HttpSettings;
use protocol::Jid;
use router::Session;
use storage::{Credentials, DevicePassword, Lock};
use testkit::{
    client::{Client, Connect},
    fake_remote_servers::{FakeRemoteServers, enable_push},
    server::Server,
    sm_client::SmClient,
    web_client,
    wire::DEADLINE,
};
use tokio::time::{sleep, timeout};

use crate::web_clients::{listen, log_in};

#[derive(Debug, Clone, Copy)]
enum Kind {
    Tcp,
    WebSocket,
    Bosh,
    DevicePassword,
    Detached,
    Hibernating,
}

const KINDS: [Kind; 6] = [
    Kind::Tcp,
    Kind::WebSocket,
    Kind::Bosh,
    Kind::DevicePassword,
    Kind::Detached,
    Kind::Hibernating,
];

#[derive(Debug, Clone, Copy)]
enum Revocation {
    Lock,
    Delete,
    Password,
    DeviceLogout,
    EndOfSso,
}

const REVOCATIONS: [Revocation; 5] = [
    Revocation::Lock,
    Revocation::Delete,
    Revocation::Password,
    Revocation::DeviceLogout,
    Revocation::EndOfSso,
];

#[tokio::test]
async fn every_revocation_ends_every_kind_of_session() -> Result<()> {
    let server = Server::start().await;
    let _push_service = FakeRemoteServers::attach(&server.router);
    let (http, _) = listen(&server, HttpSettings::default());
    let mut cells = Vec::new();
    for kind in KINDS {
        for revocation in REVOCATIONS {
            cells.push((kind, revocation, open(&server, http, kind).await?));
        }
    }

    for (kind, revocation, (session, _client)) in cells {
        revoke(&server, &session, revocation).await?;
        ensure!(!session.has_ended(), "{kind:?} ended before the resync");
        resync(&server).await?;
        let ended = timeout(DEADLINE, session.ended()).await;
        ended.with_context(|| format!("{kind:?} survived {revocation:?}"))?;
    }
    Ok(())
}

#[tokio::test]
async fn device_logout_spares_other_devices_and_later_logins() -> Result<()> {
    let server = Server::start().await;
    let account = server.account("juliet").await;
    let mut laptop = server.client(&account, "laptop").await;
    let phone = server.client(&account, "phone").await;
    let session = session_of(&server, &phone.jid)?;
    revoke(&server, &session, Revocation::DeviceLogout).await?;
    let mut phone = server.client(&account, "phone").await;

    resync(&server).await?;
    laptop.receive_all().await;
    phone.receive_all().await;
    Ok(())
}

#[tokio::test]
async fn session_survives_its_own_password_changes_during_resyncs() -> Result<()> {
    let server = Server::start().await;
    let mut juliet = server.user("juliet").await;
    let name = juliet.jid.local().context("account JID has no localpart")?.to_owned();
    let changes = async {
        for round in 0..5 {
            let fields = format!("<username>{name}</username><password>a rose by name {round}</password>");
            let query = format!("<query xmlns='jabber:iq:register'>{fields}</query>");
            assert_eq!(juliet.send_iq("set", None, &query).await.get("type"), Some("result"));
        }
    };
    tokio::select! {
        () = changes => {}
        () = async { while resync(&server).await.is_ok() {} } => anyhow::bail!("a resync failed"),
    }

    resync(&server).await?;
    juliet.receive_all().await;
    Ok(())
}

#[tokio::test]
async fn login_to_recreated_account_immediately_ends_old_sessions() -> Result<()> {
    let server = Server::start().await;
    let account = server.account_named("juliet").await;
    let mut old = server.client(&account, "old").await;
    let session = session_of(&server, &old.jid)?;
    revoke(&server, &session, Revocation::Delete).await?;

    server.account_named("juliet").await;
    let mut new = server.client(&account, "new").await;
    ensure!(old.wait_for_close().await.is_some(), "expected a stream error");
    resync(&server).await?;
    new.receive_all().await;
    Ok(())
}

/// Opens a session for a new account, also returning the client if it stays connected.
async fn open(server: &Server, http: SocketAddr, kind: Kind) -> Result<(Arc<Session>, Option<Client>)> {
    let account = server.account("juliet").await;
    let mut client = match kind {
        Kind::Tcp | Kind::Detached | Kind::Hibernating => server.client(&account, "phone").await,
        Kind::WebSocket => log_in(web_client::websocket(http).await, &account).await,
        Kind::Bosh => log_in(web_client::bosh(&[http]), &account).await,
        Kind::DevicePassword => log_in_with_device_password(server, &account).await?,
    };
    let session = session_of(server, &client.jid)?;
    let hibernates = matches!(kind, Kind::Hibernating);
    if hibernates {
        client.send(enable_push("phone")).await;
    }
    client.send_initial_presence().await;
    if !matches!(kind, Kind::Detached | Kind::Hibernating) {
        return Ok((session, Some(client)));
    }

    let _lost = SmClient::enable(client).await.drop_connection();
    let disconnected = async {
        while session.stats.is_connected() || session.is_hibernating() != hibernates {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(DEADLINE, disconnected).await?;
    Ok((session, None))
}

async fn log_in_with_device_password(server: &Server, jid: &Jid) -> Result<Client> {
    let id = server.router.accounts().find(jid).await?.context("no account")?.id;
    let account = server
        .router
        .storage()
        .accounts()
        .get(id)
        .await?
        .context("no account")?;
    let secret = DeviceSecret::new(&[7; 32]);
    let authenticator = &server.authenticator;
    authenticator
        .add_device_password(&account, DevicePassword::NO_BACKEND, "Phone", &secret, None)
        .await?;
    let login = Connect::DirectTls(server.direct_tls)
        .log_in_plain(jid, secret.reveal())
        .await;
    let unbound = login.expect("device password login should succeed");
    Ok(unbound.bind("phone").await.expect("bind should succeed"))
}

/// Revokes access in the database without notifying the router.
async fn revoke(server: &Server, session: &Session, revocation: Revocation) -> Result<()> {
    let accounts = server.router.storage().accounts();
    let devices = server.router.storage().devices();
    let id = session.account.id;
    match revocation {
        Revocation::Lock => _ = accounts.set_lock(id, Some(&Lock::default())).await?,
        Revocation::Delete => _ = accounts.delete(id).await?,
        Revocation::Password => _ = accounts.change_credentials(id, &Credentials::default()).await?,
        Revocation::EndOfSso => accounts.end_sso(id, "provider").await?,
        Revocation::DeviceLogout => {
            // Logins are recorded in the background.
            let recorded = async {
                loop {
                    let list = devices.list(id).await?;
                    if let Some(device) = list.iter().find(|device| device.resource == session.resource()) {
                        return anyhow::Ok(device.id);
                    }
                    sleep(Duration::from_millis(10)).await;
                }
            };
            devices.revoke(id, timeout(DEADLINE, recorded).await??).await?;
        }
    }
    Ok(())
}

fn session_of(server: &Server, full: &Jid) -> Result<Arc<Session>> {
    server
        .router
        .directory()
        .find(full)
        .context("the client has no session")
}

async fn resync(server: &Server) -> Result<()> {
    let cx = server.router.context();
    Ok(cx.resync().run(&cx).await?)
}

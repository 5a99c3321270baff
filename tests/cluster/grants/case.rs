//! One row of the matrix: an owner who holds every kind of grant.

use anyhow::{Context as _, Result, ensure};
use auth::DeviceSecret;
use protocol::Jid;
use serde_json::{Value, json};
use storage::{Account, BackendLink, DevicePassword, GrantKind, RecoveryChange, RevocationEvent, Role};
use testkit::{fake_remote_servers::enable_push, wire::Wire};
use tests::support::{process::DOMAIN, receiver::Receiver};

use super::{
    HOLDER, SECOND_HOST, WITNESS, World,
    clients::{Http, Xmpp, bind, exchange},
};
use crate::user::PASSWORD;

const DEVICE_SEED: [u8; 32] = [1; 32];
const WEB_CHAT_SEED: [u8; 32] = [2; 32];

pub(super) struct Case {
    /// `None` for the control.
    pub(super) event: Option<RevocationEvent>,
    pub(super) jid: Jid,
    pub(super) account: Account,
    xmpp: Xmpp,
    fast_token: String,
    _session: Wire,
    unbound: Wire,
    public: Http,
    portal: Http,
    console: Http,
    api: Http,
    scoped_api: Http,
    password_link: String,
    issued_password_link: String,
    invitation: String,
    room_webhook: String,
    webhook: Receiver,
    hook: Receiver,
    /// Resource of the witness's latest login.
    round: String,
    /// Number of hook requests received before that login.
    earlier_hook_requests: usize,
}

impl Case {
    pub(super) async fn prepare(world: &World, event: Option<RevocationEvent>) -> Result<Self> {
        let name = event.map_or("control".to_owned(), |event| format!("{event:?}").to_lowercase());
        let host = if event == Some(RevocationEvent::HostDisabled) {
            SECOND_HOST
        } else {
            DOMAIN
        };
        let jid: Jid = format!("{name}@{host}").parse()?;
        let account = create_owner(world, &jid).await?;
        add_recovery_addresses(world, &account).await?;

        let xmpp = Xmpp::new(world.addresses.c2s_tls, &jid);
        let fast_token = xmpp.request_token().await?;
        let stream = async || xmpp.with_token(&fast_token).await?.context("new token was rejected");
        let mut session = stream().await?;
        ensure!(bind(&mut session, "older").await);
        hibernate(stream().await?).await?;
        let unbound = stream().await?;

        let public = Http::new(world.addresses.http.context("no public listener")?);
        let admin = Http::new(world.addresses.admin.context("no console")?);
        let portal = public.logged_in("/account", "/account/login", &jid)?;
        let console = admin.logged_in("/login", "/login", &jid)?;

        let token = world.fleet.run(
            HOLDER,
            &["token", "add", &name, "--owner", jid.as_str(), "--role", "owner"],
        )?;
        let api = admin.with_token(token.trim());
        let scoped = json!({ "name": format!("{name}-scoped"), "scopes": ["events:rooms"] });
        let scoped = api.call("POST", "/tokens", &scoped)?;
        let witness = format!("{WITNESS}@{DOMAIN}");
        let password_link = world
            .fleet
            .run(HOLDER, &["account", "password-link", jid.as_str(), "--json"])?;
        let password_link: Value = serde_json::from_str(&password_link)?;
        let issued_password_link = api.call("POST", &format!("/accounts/{witness}/password-link"), &Value::Null)?;
        let invitation = api.call("POST", "/invitations", &json!({ "host": DOMAIN }))?;

        let webhook = Receiver::start(|_| Some((200, String::new())))?;
        let settings = json!({ "url": webhook.url, "types": ["session.started"] });
        api.call("PUT", &format!("/webhooks/{name}"), &settings)?;
        let hook = Receiver::start(|_| Some((200, json!({ "decision": "allow" }).to_string())))?;
        let settings = json!({ "url": hook.url, "actions": ["login"], "from": [witness], "on_failure": "allow" });
        api.call("PUT", &format!("/hooks/{name}"), &settings)?;
        let room = format!("{name}@conference.{DOMAIN}");
        world
            .fleet
            .run(HOLDER, &["room", "create", "--owner", &witness, &room])?;
        let room_webhook = api.call("PUT", &format!("/rooms/{room}/webhooks/bot"), &Value::Null)?;

        Ok(Self {
            event,
            jid,
            account,
            xmpp,
            fast_token,
            _session: session,
            unbound,
            public,
            portal,
            console,
            api,
            scoped_api: admin.with_token(scoped["token"].as_str().context("no token")?),
            password_link: path_of(&password_link["page"])?,
            issued_password_link: path_of(&issued_password_link["page"])?,
            invitation: path_of(&invitation["page"])?,
            room_webhook: path_of(&room_webhook["url"])?,
            webhook,
            hook,
            round: String::new(),
            earlier_hook_requests: 0,
        })
    }

    pub(super) fn start_round(&mut self, round: &str) {
        round.clone_into(&mut self.round);
        self.earlier_hook_requests = self.hook.requests().len();
    }

    /// Returns whether a grant is still usable. `sessions` holds the full JIDs of all current sessions.
    pub(super) async fn works(&mut self, world: &World, kind: GrantKind, sessions: &[String]) -> Result<bool> {
        let id = self.account.id;
        let accounts = world.storage.accounts();
        Ok(match kind {
            GrantKind::Session => sessions.contains(&format!("{}/older", self.jid)),
            GrantKind::UnboundStream => bind(&mut self.unbound, "late").await,
            GrantKind::DetachedSession => sessions.contains(&format!("{}/asleep", self.jid)),
            GrantKind::PushRegistration => !world.storage.push_registrations().list(id).await?.is_empty(),
            GrantKind::FastToken => self.xmpp.with_token(&self.fast_token).await?.is_some(),
            GrantKind::DevicePassword => self.xmpp.accepts(DeviceSecret::new(&DEVICE_SEED).reveal()).await?,
            GrantKind::WebClientLogin => self.xmpp.accepts(DeviceSecret::new(&WEB_CHAT_SEED).reveal()).await?,
            GrantKind::PortalCookie => self.portal.get("/account")?.body.contains("/account/logout"),
            GrantKind::ConsoleCookie => self.console.get("/me")?.is_accepted()?,
            GrantKind::Role => world.storage.administrators().role(id).await?.is_some(),
            GrantKind::ApiToken => self.api.get("/api/v1/hosts")?.is_accepted()?,
            GrantKind::ScopedToken => self.scoped_api.get("/api/v1/feeds/rooms/events")?.is_accepted()?,
            // Administrators get no reset emails, so check the stored state instead. The `ops` tests cover the emails.
            GrantKind::RecoveryAddress => {
                let is_unlocked = accounts.get(id).await?.is_some_and(|it| it.lock.is_none());
                is_unlocked && accounts.recovery_address(id).await?.is_some_and(|it| !it.is_suspended)
            }
            GrantKind::RecoveryConfirmation => accounts.recovery_confirmation(&id.get().to_be_bytes()).await?.is_some(),
            GrantKind::PasswordLink => self.public.get(&self.password_link)?.is_accepted()?,
            GrantKind::IssuedPasswordLink => self.public.get(&self.issued_password_link)?.is_accepted()?,
            GrantKind::Invitation => self.public.get(&self.invitation)?.is_accepted()?,
            GrantKind::Webhook => self.webhook.requests().iter().any(|it| it.body.contains(&self.round)),
            GrantKind::Hook => self.hook.requests().len() > self.earlier_hook_requests,
            GrantKind::RoomWebhook => self
                .public
                .json("POST", &self.room_webhook, &json!({ "text": "hello" }))?
                .is_accepted()?,
        })
    }
}

/// Creates an owner with a device password and a web client password. The account is linked to an unconfigured backend
/// named after it, so its local password applies.
async fn create_owner(world: &World, jid: &Jid) -> Result<Account> {
    let name = jid.local().context("no localpart")?;
    let line = format!("{}\n", json!({ "jid": jid.as_str(), "password": PASSWORD }));
    world.fleet.run_with_input(HOLDER, &["account", "import"], &line)?;

    let accounts = world.storage.accounts();
    let host = world.storage.hosts().find(jid.domain()).await?.context("no host")?;
    let account = accounts.find(host, name).await?.context("no account")?;
    let link = BackendLink {
        backend: Some(name.to_owned()),
        ..BackendLink::default()
    };
    ensure!(
        accounts
            .compare_and_swap_link(account.id, &account.link, &link, None)
            .await?
    );
    world
        .storage
        .administrators()
        .grant(account.id, Role::Owner, "a test")
        .await?;
    let account = accounts.get(account.id).await?.context("no account")?;

    let tomorrow = storage::later(world.storage.now(), storage::days(1));
    for (seed, expires_at) in [(DEVICE_SEED, None), (WEB_CHAT_SEED, Some(tomorrow))] {
        let secret = DeviceSecret::new(&seed);
        world
            .authenticator
            .add_device_password(&account, DevicePassword::NO_BACKEND, "Device", &secret, expires_at)
            .await?;
    }
    Ok(account)
}

/// Stores one confirmed and one pending recovery email address, using the account ID as the token hash.
async fn add_recovery_addresses(world: &World, account: &Account) -> Result<()> {
    let hash = account.id.get().to_be_bytes();
    let request = RecoveryChange::Request {
        address: "owner@home.example",
        token_hash: &hash,
        expires_at: storage::later(world.storage.now(), storage::days(1)),
    };
    let accounts = world.storage.accounts();
    for change in [request, RecoveryChange::Confirm(&hash), request] {
        accounts
            .change_recovery_address(account.id, account.credentials_version, &change)
            .await?;
    }
    Ok(())
}

/// Binds a resumable session with push, and drops its connection.
async fn hibernate(mut wire: Wire) -> Result<()> {
    ensure!(bind(&mut wire, "asleep").await);
    let push = exchange(&mut wire, &enable_push("phone"), "iq").await;
    ensure!(push.is_some_and(|response| response.get("type") == Some("result")));
    let enable = "<presence/><enable xmlns='urn:xmpp:sm:3' resume='true'/>";
    exchange(&mut wire, enable, "enabled")
        .await
        .context("no stream management")?;
    Ok(())
}

fn path_of(url: &Value) -> Result<String> {
    Ok(url::Url::parse(url.as_str().context("no URL")?)?.path().to_owned())
}

//! The revocation matrix: grant kind × event × where the event originates.
//!
//! Each event targets a separate owner account that holds every kind of grant on one node. One further owner is left
//! untouched as the control. Events without a CLI command are committed directly by the test process, so no node is
//! notified of them.

mod case;
mod clients;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use auth::{Authenticator, SystemRandom};
use storage::{BackendLink, GrantKind, GrantOutcome, Options, RevocationEvent, Storage, SystemClock};
use testkit::databases::{self, Kind};
use tests::support::process::{Addresses, DOMAIN};
use tokio::time::{Instant, sleep};

use crate::{TIMEOUT, fleet::Fleet};
use case::Case;

/// The node on which the grants are used.
const HOLDER: usize = 1;
/// The host that gets disabled.
const SECOND_HOST: &str = "second.test";
/// An ordinary user, whose logins trigger the webhooks and hooks.
const WITNESS: &str = "witness";

/// The origin of the events, relative to [`HOLDER`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    SameNode,
    OtherNode,
    OtherNodeDuringPause,
    StoppedNode,
}

struct World {
    fleet: Fleet,
    addresses: Addresses,
    storage: Storage,
    authenticator: Authenticator,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_holds_on_same_node() -> Result<()> {
    Box::pin(check(Origin::SameNode, Kind::Mysql)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_holds_on_another_node() -> Result<()> {
    Box::pin(check(Origin::OtherNode, Kind::Postgres)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_holds_on_paused_node() -> Result<()> {
    Box::pin(check(Origin::OtherNodeDuringPause, Kind::Postgres)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_holds_for_commands_on_stopped_node() -> Result<()> {
    Box::pin(check(Origin::StoppedNode, Kind::Postgres)).await
}

/// Returns whether a grant must still work after an event. Deliberately independent of [`GrantKind::outcome_after`].
fn survives(kind: GrantKind, event: Option<RevocationEvent>) -> bool {
    use RevocationEvent::*;

    let column = match kind {
        GrantKind::Session => 0,
        GrantKind::UnboundStream => 1,
        GrantKind::DetachedSession => 2,
        GrantKind::PushRegistration => 3,
        GrantKind::FastToken => 4,
        GrantKind::DevicePassword => 5,
        GrantKind::WebClientLogin => 6,
        GrantKind::PortalCookie => 7,
        GrantKind::ConsoleCookie => 8,
        GrantKind::Role => 9,
        GrantKind::ApiToken => 10,
        GrantKind::ScopedToken => 11,
        GrantKind::PasswordLink => 12,
        GrantKind::IssuedPasswordLink => 13,
        GrantKind::Invitation => 14,
        GrantKind::Webhook => 15,
        GrantKind::Hook => 16,
        GrantKind::RoomWebhook => 17,
        GrantKind::RecoveryAddress => 18,
        GrantKind::RecoveryConfirmation => 19,
    };
    let Some(event) = event else { return true };
    // `+` means the grant survives. Column groups: streams, devices, cookies, role and tokens, links, integrations,
    // recovery.
    #[rustfmt::skip]
    let row = match event {
        PasswordChanged        => "--- ---- -- +++ -++ +++ --",
        BackendPasswordChanged => "--- ---- -- +++ -++ +++ --",
        BackendEntryChanged    => "+++ +-++ -- +++ -++ +++ ++",
        BackendChanged         => "--- ---- -- +++ -++ +++ --",
        BackendRemoved         => "--- ---- -- +++ -++ +++ --",
        Deprovisioned          => "--- ---- -- --- --- --- --",
        IdentityReplaced       => "--- ---- -- +++ -++ +++ --",
        SsoEnded               => "--- ++-- -- +++ +++ +++ ++",
        DeviceLoggedOut        => "--- ---- ++ +++ +++ +++ ++",
        LoggedOutEverywhere    => "--- +++- -- +++ +++ +++ ++",
        SecondFactorReset      => "+++ ++++ +- +++ +++ +++ ++",
        RoleGranted            => "+++ ++++ ++ +++ -++ +++ --",
        RoleReduced            => "+++ ++++ ++ ++- --- --- --",
        RoleRevoked            => "+++ ++++ +- --- +-- --- ++",
        TokenRevoked           => "+++ ++++ ++ +-- +-- --- ++",
        Locked                 => "--- ---- -- +-- --- --- --",
        Deleted                => "--- ---- -- --- --- --- --",
        HostDisabled           => "--- +--- -- +++ -++ +++ +-",
    };
    row.replace(' ', "").as_bytes()[column] == b'+'
}

async fn check(origin: Origin, kind: Kind) -> Result<()> {
    let size = match origin {
        Origin::SameNode => 1,
        Origin::OtherNode | Origin::StoppedNode => 2,
        Origin::OtherNodeDuringPause => 3,
    };
    let writer = size;
    let database = databases::fresh(kind).await?;
    let mut world = Box::pin(World::start(database.url(), size)).await?;
    let mut cases = Vec::new();
    for event in std::iter::once(None).chain(RevocationEvent::ALL.iter().copied().map(Some)) {
        let case = Box::pin(Case::prepare(&world, event)).await;
        cases.push(case.with_context(|| format!("preparing {event:?}"))?);
    }
    let broken = world.mismatches(&mut cases, false).await?;
    ensure!(broken.is_empty(), "before the events:\n{}", broken.join("\n"));

    match origin {
        Origin::SameNode | Origin::OtherNode => {}
        Origin::OtherNodeDuringPause => {
            world.fleet.pause(HOLDER)?;
            world.fleet.wait_members(size - 1, TIMEOUT).await?;
        }
        Origin::StoppedNode => {
            world.fleet.drain(writer, writer)?;
            world.fleet.wait_members(size - 1, TIMEOUT).await?;
        }
    }
    for case in &cases {
        let result = world.trigger(case, writer).await;
        result.with_context(|| format!("triggering {:?}", case.event))?;
    }
    if origin == Origin::OtherNodeDuringPause {
        world.fleet.resume(HOLDER)?;
        world.fleet.wait_members(size, TIMEOUT).await?;
    }

    let mut wrong = world.mismatches(&mut cases, true).await?;
    for &event in RevocationEvent::ALL {
        for &kind in GrantKind::ALL {
            if survives(kind, Some(event)) != (kind.outcome_after(event) == GrantOutcome::Keep) {
                wrong.push(format!(
                    "{event:?} × {kind:?}: the policy says {:?}",
                    kind.outcome_after(event)
                ));
            }
        }
    }
    ensure!(wrong.is_empty(), "after the events:\n{}", wrong.join("\n"));
    world.fleet.finish()
}

impl World {
    async fn start(url: &str, size: usize) -> Result<Self> {
        let storage = Storage::open(&Options::new(url)).await?;
        storage.hosts().seed(&[DOMAIN, SECOND_HOST]).await?;
        let settings = auth::Settings {
            iterations: 4096,
            ..auth::Settings::default()
        };
        let authenticator = Authenticator::new(
            storage.clone(),
            settings,
            None,
            Arc::new(SystemClock),
            Arc::new(SystemRandom),
        )
        .await?;

        let mut fleet = Fleet::prepare_on(url, size)?;
        // Streams must be closed by revocation and never by a timeout, however slow the machine is.
        fleet.set(HOLDER, "HEARTH_PROPERTIES__C2S__NEGOTIATION_SECS", "300")?;
        // Every probe of a revoked credential is a failed login from this machine.
        fleet.set(HOLDER, "HEARTH_PROPERTIES__LOCKOUT__FAILURES_PER_IP", "1000")?;
        fleet.start_all()?;
        fleet.run(HOLDER, &["property", "set", "cluster.fence_grace_secs", "60"])?;
        fleet.add_accounts(&[WITNESS])?;
        if size > 1 {
            fleet.form_cluster(&[]).await?;
        }
        fleet.run(HOLDER, &["feed", "set", "rooms", "--types", "room.destroyed"])?;
        Ok(Self {
            addresses: fleet.server(HOLDER)?.addresses(),
            fleet,
            storage,
            authenticator,
        })
    }

    async fn trigger(&self, case: &Case, writer: usize) -> Result<()> {
        use RevocationEvent::*;

        let Some(event) = case.event else { return Ok(()) };
        let run = |arguments: &[&str]| self.fleet.run(writer, arguments).map(drop);
        let accounts = self.storage.accounts();
        let jid = case.jid.as_str();
        let name = case.account.localpart.as_str();
        let id = case.account.id;
        let link = &case.account.link;
        match event {
            PasswordChanged => {
                let command = ["account", "password", "--password-stdin", jid];
                self.fleet
                    .run_with_input(writer, &command, "a rose by any other name\n")?;
            }
            BackendPasswordChanged | BackendEntryChanged | IdentityReplaced => {
                ensure!(accounts.compare_and_swap_link(id, link, link, Some(event)).await?);
            }
            BackendChanged => ensure!(
                accounts
                    .compare_and_swap_link(id, link, &BackendLink::default(), None)
                    .await?
            ),
            BackendRemoved => _ = accounts.revoke_backend_access(case.account.host, name).await?,
            Deprovisioned => {
                let left = BackendLink {
                    deprovisioned_at: Some(self.storage.now()),
                    ..link.clone()
                };
                ensure!(accounts.compare_and_swap_link(id, link, &left, None).await?);
            }
            SsoEnded => accounts.end_sso(id, name).await?,
            DeviceLoggedOut => {
                for device in self.storage.devices().list(id).await? {
                    run(&["account", "device", "revoke", jid, &device.id.get().to_string()])?;
                }
            }
            LoggedOutEverywhere => accounts.log_out_everywhere(id).await?,
            SecondFactorReset => self.storage.console_sessions().remove_all(id).await?,
            RoleGranted => run(&["admin", "grant", jid, "--role", "owner"])?,
            RoleReduced => run(&["admin", "grant", jid, "--role", "host", "--host", SECOND_HOST])?,
            RoleRevoked => run(&["admin", "revoke", jid, "--end"])?,
            TokenRevoked => run(&["token", "revoke", name])?,
            Locked => run(&["account", "lock", jid])?,
            Deleted => run(&["account", "delete", "--yes", jid])?,
            HostDisabled => run(&["host", "disable", SECOND_HOST])?,
        }
        Ok(())
    }

    /// Waits for the node to catch up, then probes every grant and describes each cell that differs from the matrix.
    async fn mismatches(&self, cases: &mut [Case], is_after: bool) -> Result<Vec<String>> {
        /// Grants that are revoked asynchronously and can be probed without side effects.
        const DELAYED: [GrantKind; 4] = [
            GrantKind::Session,
            GrantKind::DetachedSession,
            GrantKind::Webhook,
            GrantKind::Hook,
        ];
        let deadline = Instant::now() + TIMEOUT;
        let mut backoff = Duration::from_millis(250);
        loop {
            let round = format!("round-{is_after}-{}-end", backoff.as_millis());
            for case in cases.iter_mut() {
                case.start_round(&round);
            }
            crate::user::TestUser::go_online(self.addresses.c2s_tls, WITNESS, &round).await?;
            sleep(backoff).await;
            if self.probe(cases, &DELAYED, is_after).await?.is_empty() || Instant::now() > deadline {
                return self.probe(cases, GrantKind::ALL, is_after).await;
            }
            backoff *= 2;
        }
    }

    async fn probe(&self, cases: &mut [Case], kinds: &[GrantKind], is_after: bool) -> Result<Vec<String>> {
        // Peers adopt a paused node's hibernating sessions, so collect sessions from the whole cluster.
        let mut sessions = Vec::new();
        for node in self.fleet.active() {
            sessions.extend(self.fleet.sessions(node)?);
        }
        let mut wrong = Vec::new();
        for case in cases {
            for &kind in kinds {
                // A stream can bind only once, so it is probed only after the event. The two sessions bound from
                // identical streams serve as the control.
                if kind == GrantKind::UnboundStream && !is_after {
                    continue;
                }
                let expected = !is_after || survives(kind, case.event);
                match Box::pin(case.works(self, kind, &sessions)).await {
                    Ok(works) if works == expected => {}
                    found => wrong.push(format!("{:?} × {kind:?}: works = {found:?}", case.event)),
                }
            }
        }
        Ok(wrong)
    }
}

//! The end of a session has the same effects whatever its cause.

use std::{sync::Arc, time::Duration};

use protocol::{Kind, PresenceType, Stanza, StreamCondition, StreamError};
use router::PresenceLedger;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::{Client, jid},
};

const ROMEO: &str = "romeo@localhost/orchard";
const REMOTE_ROOM: &str = "ball@rooms.example/romeo";
const GATEWAY_ROOM: &str = "ball@gateway.localhost/romeo";

#[derive(Debug, Clone, Copy)]
enum Cause {
    Logout,
    DroppedConnection,
    /// A kick, an account lock and a shutdown all close the stream with an error.
    ClosedByServer,
    Crash,
    CrashAfterMove,
}

#[derive(Debug, Clone, Copy)]
enum Observer {
    LocalContact,
    LocalStranger,
    LocalRoom,
    RemoteContact,
    RemoteStranger,
    RemoteRoom,
    GatewayRoom,
}

impl Cause {
    const ALL: [Self; 5] = [
        Self::Logout,
        Self::DroppedConnection,
        Self::ClosedByServer,
        Self::Crash,
        Self::CrashAfterMove,
    ];

    async fn apply(self, cluster: &ClusterHarness, romeo: Client) {
        match self {
            Self::Logout => romeo.leaves().await,
            Self::DroppedConnection => romeo.drop_connection().await,
            Self::ClosedByServer => {
                romeo.session.close(StreamError::new(StreamCondition::SystemShutdown));
                romeo.drop_connection().await;
            }
            Self::Crash => cluster.kill(2).await,
            Self::CrashAfterMove => {
                let _moved = cluster.resume(&romeo, 2, 3).await;
                cluster.kill(3).await;
            }
        }
    }
}

impl Observer {
    const ALL: [Self; 7] = [
        Self::LocalContact,
        Self::LocalStranger,
        Self::LocalRoom,
        Self::RemoteContact,
        Self::RemoteStranger,
        Self::RemoteRoom,
        Self::GatewayRoom,
    ];

    fn jid(self) -> &'static str {
        match self {
            Self::LocalContact => "juliet@localhost",
            Self::LocalStranger => "paris@localhost",
            Self::LocalRoom => "nurse@localhost/kitchen",
            Self::RemoteContact => "mercutio@far.example",
            Self::RemoteStranger => "tybalt@far.example",
            Self::RemoteRoom => REMOTE_ROOM,
            Self::GatewayRoom => GATEWAY_ROOM,
        }
    }
}

#[tokio::test]
async fn every_observer_is_notified_once_for_every_cause() {
    for cause in Cause::ALL {
        let cluster = ClusterHarness::open(3).await;
        let _rooms = cluster.serve_rooms(muc::Settings::default()).await;
        let remote = attach_remote_servers(&cluster);
        let mut gateways = Vec::new();
        for harness in cluster.harnesses() {
            let gateway = harness
                .router
                .services()
                .register("gateway.localhost", Arc::new(remote.clone()));
            gateways.push(gateway.expect("domain should be free"));
        }
        let (romeo, mut locals) = meet_observers(&cluster).await;
        remote.clear();

        cause.apply(&cluster, romeo).await;
        pass_grace_period(&cluster).await;

        let mut received = remote.take();
        for client in &mut locals {
            received.extend(std::iter::from_fn(|| client.next_stanza()));
        }
        for observer in Observer::ALL {
            assert_eq!(
                count_unavailable(&received, observer.jid()),
                1,
                "{cause:?}, {observer:?}"
            );
        }
        drop(gateways);
    }
}

#[tokio::test]
async fn last_activity_is_recorded_for_every_cause() {
    for cause in Cause::ALL {
        let cluster = ClusterHarness::open(3).await;
        let romeo = cluster.harness(2).online(ROMEO).await;
        let id = romeo.session.account.id;
        cluster.settle().await;

        cause.apply(&cluster, romeo).await;
        cluster.settle().await;

        let account = cluster.harness(1).router.storage().accounts().get(id).await;
        let account = account.expect("query should succeed").expect("account should exist");
        assert!(account.last_logout.is_some(), "{cause:?}");
    }
}

#[tokio::test]
async fn remote_room_is_left_unless_session_reappears() {
    for reappears in [false, true] {
        let cluster = ClusterHarness::standalone(2).await;
        let remote = attach_remote_servers(&cluster);
        cluster.join(2).await;
        let mut romeo = cluster.harness(2).online(ROMEO).await;
        romeo.sends(&join(REMOTE_ROOM)).await;
        // The survivor was not yet a member when the presence was sent.
        cluster.join(1).await;
        cluster.settle().await;

        cluster.kill(2).await;
        if reappears {
            let mut romeo = cluster.harness(1).online(ROMEO).await;
            romeo.sends(&join(REMOTE_ROOM)).await;
        }
        pass_grace_period(&cluster).await;

        assert_eq!(count_unavailable(&remote.take(), REMOTE_ROOM), usize::from(!reappears));
    }
}

fn attach_remote_servers(cluster: &ClusterHarness) -> FakeRemoteServers {
    let remote = FakeRemoteServers::default();
    for harness in cluster.harnesses() {
        harness.router.services().set_remote(Arc::new(remote.clone()));
    }
    remote
}

/// Makes Romeo, on node 2, available to every observer. Also returns the local observers' clients.
async fn meet_observers(cluster: &ClusterHarness) -> (Client, [Client; 3]) {
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let juliet = harness.online("juliet@localhost/balcony").await;
    let paris = harness.online("paris@localhost/church").await;
    let mut nurse = harness.online(Observer::LocalRoom.jid()).await;
    for stanza in [
        join("ball@conference.localhost/nurse"),
        accept_defaults("ball@conference.localhost"),
    ] {
        nurse.sends(&stanza).await;
        cluster.settle().await;
    }

    let mut romeo = cluster.harness(2).online(ROMEO).await;
    let request = "<presence type='subscribe' from='mercutio@far.example' to='romeo@localhost'/>";
    cluster.harness(2).inject(request).await;
    for observer in Observer::ALL {
        let to = observer.jid();
        let stanza = match observer {
            Observer::LocalContact => continue,
            Observer::RemoteContact => format!("<presence type='subscribed' to='{to}'/>"),
            Observer::LocalStranger | Observer::RemoteStranger => format!("<presence to='{to}'/>"),
            Observer::LocalRoom => join("ball@conference.localhost/romeo"),
            Observer::RemoteRoom | Observer::GatewayRoom => join(to),
        };
        romeo.sends(&stanza).await;
        cluster.settle().await;
    }

    let mut locals = [juliet, paris, nurse];
    for client in &mut locals {
        client.skips();
    }
    (romeo, locals)
}

async fn pass_grace_period(cluster: &ClusterHarness) {
    cluster.settle().await;
    tokio::time::pause();
    tokio::time::advance(PresenceLedger::GRACE_PERIOD).await;
    tokio::time::resume();
    // Timers fire in order, so the ledger's has fired when this one does.
    tokio::time::sleep(Duration::from_millis(5)).await;
    cluster.settle().await;
}

fn count_unavailable(received: &[Stanza], to: &str) -> usize {
    let is_notice =
        |stanza: &&Stanza| stanza.kind == Kind::Presence(PresenceType::Unavailable) && stanza.to == Some(jid(to));
    received.iter().filter(is_notice).count()
}

//! Presence that the server resends in the background while the client changes it.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use protocol::{Kind, PresenceType, ns};
use router::{Feature, FilterResult, Gap, Phase, RoutingState, Side};
use testkit::test_router::{Client, Harness};
use tokio::sync::oneshot;

use crate::offline::{JULIET, ROMEO};

/// Blocks the thread that delivers the next presence from Juliet, as the operating system could at any time.
#[derive(Default)]
struct Preemption(Mutex<Option<(oneshot::Sender<()>, mpsc::Receiver<()>)>>);

impl Feature for Preemption {
    fn name(&self) -> &'static str {
        "preemption"
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Receiving, Phase::Observe)]
    }

    fn filter(&self, _: Side, _: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        let is_from_juliet = flow.stanza.from.as_ref().is_some_and(|from| from.as_str() == JULIET);
        let armed = self.0.lock().take_if(|_| is_from_juliet);
        if let Some((paused, resume)) = armed {
            paused.send(()).unwrap();
            tokio::task::block_in_place(|| resume.recv()).unwrap();
        }
        FilterResult::Continue
    }
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Status,
    Unavailable,
    Invisible,
    Logout,
}

impl Change {
    const ALL: [Self; 4] = [Self::Status, Self::Unavailable, Self::Invisible, Self::Logout];

    /// Applies the change, and returns the client unless it has logged out.
    async fn apply(self, mut juliet: Client) -> Option<Client> {
        let xml = match self {
            Self::Status => "<presence><status>new</status></presence>",
            Self::Unavailable => "<presence type='unavailable'/>",
            Self::Invisible => {
                "<iq type='set' id='i'><query xmlns='jabber:iq:privacy'><active name='invisible'/></query></iq>"
            }
            Self::Logout => {
                juliet.leaves().await;
                return None;
            }
        };
        juliet.sends(xml).await;
        Some(juliet)
    }

    /// Returns the status that contacts should see afterward, or `None` for unavailable.
    fn status(self) -> Option<&'static str> {
        matches!(self, Self::Status).then_some("new")
    }
}

async fn resync(harness: &Harness) {
    let cx = harness.router.context();
    cx.resync().run(&cx).await.unwrap();
}

/// Returns the status of the last presence from Juliet, or `None` if that was unavailable presence.
fn last_status(romeo: &mut Client) -> Option<String> {
    let stanzas = std::iter::from_fn(|| romeo.next_stanza());
    let last = stanzas
        .filter(|it| matches!(it.kind, Kind::Presence(_)))
        .last()
        .unwrap();
    let status = || last.find("status", ns::CLIENT).unwrap().text();
    (last.kind == Kind::Presence(PresenceType::Available)).then(status)
}

#[tokio::test(flavor = "multi_thread")]
async fn resent_presence_does_not_outlast_newer_presence() {
    let mut failures = Vec::new();
    for gap in [Gap::Unknown, Gap::Probe(ROMEO.to_owned())] {
        for change in Change::ALL {
            let preemption = Arc::new(Preemption::default());
            let harness = Harness::with_feature(preemption.clone()).await;
            harness.make_contacts("juliet@localhost", "romeo@localhost").await;
            let mut romeo = harness.online(ROMEO).await;
            let mut juliet = harness.online(JULIET).await;
            juliet.sends("<presence><status>old</status></presence>").await;
            harness.settled().await;
            romeo.skips();

            let (paused_tx, paused) = oneshot::channel();
            let (resume, resume_rx) = mpsc::channel();
            *preemption.0.lock() = Some((paused_tx, resume_rx));
            let cx = harness.router.context();
            cx.resync().gaps.add_by_jid(&cx, &juliet.session.jid, gap.clone());
            resync(&harness).await;
            paused.await.unwrap();

            let resume_once_overtaken = async {
                romeo.waits_for_stanza().await;
                resume.send(()).unwrap();
            };
            let (_juliet, ()) = tokio::join!(change.apply(juliet), resume_once_overtaken);
            harness.settled().await;
            resync(&harness).await;
            harness.settled().await;

            let status = last_status(&mut romeo);
            if status.as_deref() != change.status() {
                failures.push(format!("{gap:?}, {change:?}: {status:?}"));
            }
        }
    }
    assert_eq!(failures, [""; 0]);
}

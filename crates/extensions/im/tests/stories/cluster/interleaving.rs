//! Race tests. Each suspends one operation at every await point in turn, runs a second operation, and then resumes the
//! first.

use std::{future::Future, future::poll_fn, pin::pin, task::Poll};

use testkit::{test_cluster::ClusterHarness, test_router::Client};

/// Upper bound on the number of await points in any operation under test.
const AWAIT_POINTS: usize = 16;

/// Runs `work` up to the given await point, runs `other` to completion, then finishes `work`.
async fn run_interleaved<T>(
    cluster: &ClusterHarness,
    await_point: usize,
    work: impl Future<Output = T>,
    other: impl Future<Output = ()>,
) -> T {
    let mut work = pin!(work);
    for _ in 0..await_point {
        let step = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await;
        if let Poll::Ready(output) = step {
            other.await;
            return output;
        }
        // Database calls run in order, so once these return, all earlier calls have finished.
        for node in 1..=3 {
            let storage = cluster.harness(node).router.storage();
            storage.log().flush().await.expect("database call should succeed");
            storage.check().await.expect("database call should succeed");
        }
    }
    other.await;
    work.await
}

fn count_messages(client: &mut Client) -> usize {
    std::iter::from_fn(|| client.next_stanza())
        .filter(|stanza| stanza.id.as_deref() == Some("waited"))
        .count()
}

async fn send_from_romeo(cluster: &ClusterHarness, to: &str) {
    let mut romeo = cluster
        .harness(1)
        .client(&format!("romeo@localhost/for-{to}"))
        .await
        .with_acknowledgements();
    romeo
        .sends(&format!(
            "<message type='chat' id='waited' to='{to}@localhost'><body>hi</body></message>"
        ))
        .await;
    romeo.leaves().await;
}

#[tokio::test]
async fn only_one_of_two_racing_logins_gets_offline_messages() {
    let cluster = ClusterHarness::open(3).await;
    for (stopped_node, other_node) in [(2, 3), (3, 2)] {
        for await_point in 0..AWAIT_POINTS {
            let name = format!("juliet{stopped_node}-{await_point}");
            cluster.harness(1).account(&format!("{name}@localhost")).await;
            send_from_romeo(&cluster, &name).await;
            let mut one = cluster
                .harness(stopped_node)
                .client(&format!("{name}@localhost/one"))
                .await;
            let mut other = cluster
                .harness(other_node)
                .client(&format!("{name}@localhost/other"))
                .await;
            // Without a sequencer, both replays would be deferred instead of racing.
            cluster.settle().await;
            run_interleaved(
                &cluster,
                await_point,
                one.sends("<presence/>"),
                other.sends("<presence/>"),
            )
            .await;
            cluster.settle().await;
            assert_eq!(
                count_messages(&mut one) + count_messages(&mut other),
                1,
                "suspended at await point {await_point} on node {stopped_node}"
            );
        }
    }
}

#[tokio::test]
async fn message_acked_during_another_login_is_not_redelivered() {
    let cluster = ClusterHarness::open(3).await;
    for await_point in 0..AWAIT_POINTS {
        let name = format!("juliet{await_point}");
        let mut juliet = cluster.harness(2).online(&format!("{name}@localhost/balcony")).await;
        send_from_romeo(&cluster, &name).await;
        cluster.settle().await;
        assert_eq!(count_messages(&mut juliet), 1);
        let mut other = cluster.harness(3).client(&format!("{name}@localhost/chamber")).await;
        let acknowledging = async {
            juliet.acknowledges();
            cluster.settle().await;
        };
        run_interleaved(&cluster, await_point, other.sends("<presence/>"), acknowledging).await;
        cluster.settle().await;
        assert_eq!(count_messages(&mut other), 0, "suspended at await point {await_point}");
    }
}

#[tokio::test]
async fn profile_changed_while_loading_is_reloaded() {
    let cluster = ClusterHarness::open(3).await;
    for await_point in 0..AWAIT_POINTS {
        let name = format!("romeo{await_point}@localhost");
        let mut desk = cluster.harness(1).online(&format!("{name}/desk")).await;
        let reader = cluster.harness(2).account(&name).await;
        let storage = cluster.harness(2).router.storage();
        let changing = async {
            desk.sends(
                "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='nurse@localhost'/></query></iq>",
            )
            .await;
            cluster.settle().await;
        };
        let _ = run_interleaved(&cluster, await_point, reader.profile(storage), changing).await;
        let profile = reader.profile(storage).await.expect("database call should succeed");
        assert!(
            profile.contacts().get("nurse@localhost").is_some(),
            "suspended at await point {await_point}"
        );
    }
}

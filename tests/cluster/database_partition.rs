//! One node is partitioned from the database while its peers stay connected.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tests::support::monitoring::until_readiness;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    net::Peer::{Database, Server},
    network_fleet::{LATE, NAMES},
    user::{TestUser, all_exchange_messages, expect_only_lost},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum login latency after the partition heals.
const MAX_LOGIN: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_continues_on_node_partitioned_from_database() -> Result<()> {
    let outage = Duration::from_secs(from_env("HEARTH_CLUSTER_CUT_SECS", 15)?);
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let fleet = Fleet::start_cluster_on_network(3, &names).await?;
    let (mut users, all_jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    // Warm the caches: an uncached account requires a database lookup, so only known contacts can keep chatting.
    all_exchange_messages(&mut users).await?;
    for (role, number) in [("follower", fleet.follower()?), ("leader", fleet.leader()?)] {
        let marks: Vec<_> = users.iter_mut().map(TestUser::mark).collect();
        let start_time = Instant::now();
        fleet.net()?.cut(Server(number), Database)?;
        let mut max_latency = Duration::ZERO;
        let mut max_login_latency = Duration::ZERO;
        while start_time.elapsed() < outage {
            max_latency = max_latency.max(all_exchange_messages(&mut users).await?);
            for other in fleet.active().filter(|it| *it != number) {
                let (late_user, login) = fleet.go_online_with_retries(other, LATE).await?;
                max_login_latency = max_login_latency.max(login);
                late_user.log_out().await?;
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
        // The readiness probe must steer load balancers to the other nodes.
        tokio::task::block_in_place(|| until_readiness(fleet.server(number)?, 503, "not ready"))?;
        let healed = Instant::now();
        fleet.net()?.heal(Server(number), Database)?;
        let (late_user, login) = fleet.go_online_with_retries(number, LATE).await?;
        late_user.log_out().await?;
        fleet.wait_members(3, TIMEOUT).await?;
        println!(
            "3 nodes, {role} partitioned from the database for {outage:?}: max message latency {max_latency:.1?}, max \
             login latency on peers {max_login_latency:.1?}; once healed, login took {login:.1?} and membership \
             converged after {:.1?}",
            healed.elapsed()
        );
        ensure!(login < MAX_LOGIN, "login on the healed node took {login:.1?}");
        expect_only_lost(&mut users, &marks, &[], &all_jids).await?;
    }
    fleet.finish()
}

//! One server loses its connection to the database; the others keep theirs.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tests::support::monitoring::until_readiness;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    net::Peer::{Database, Server},
    network_fleet::{LATE, NAMES},
    person::{Person, all_exchange_messages, expect_only_lost},
};

/// Interval between two rounds of messages.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum duration of a login after the fault.
const LOGIN_MAX: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_a_server_without_database_connection_can_still_chat() -> Result<()> {
    let away = Duration::from_secs(from_env("HEARTH_CLUSTER_CUT_SECS", 15)?);
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let fleet = Fleet::start_cluster_on_network(3, &names).await?;
    let (mut people, everybody) = fleet.log_in_contacts(&NAMES[..3]).await?;
    // A server must look up accounts that it does not know in the database. Only known contacts can still chat.
    all_exchange_messages(&mut people).await?;
    for (role, number) in [("a junior", fleet.junior()?), ("the senior", fleet.senior()?)] {
        let marks: Vec<_> = people.iter_mut().map(Person::mark).collect();
        let began = Instant::now();
        fleet.net()?.cut(Server(number), Database)?;
        let (mut longest, mut longest_login) = (Duration::ZERO, Duration::ZERO);
        while began.elapsed() < away {
            longest = longest.max(all_exchange_messages(&mut people).await?);
            for other in fleet.active().filter(|it| *it != number) {
                let (late, login) = fleet.go_online_with_retries(other, LATE).await?;
                longest_login = longest_login.max(login);
                late.leave().await?;
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
        // A load balancer should prefer the others.
        tokio::task::block_in_place(|| until_readiness(fleet.server(number)?, 503, "not ready"))?;
        let healed = Instant::now();
        fleet.net()?.heal(Server(number), Database)?;
        let (late, login) = fleet.go_online_with_retries(number, LATE).await?;
        late.leave().await?;
        fleet.wait_members(3, TIMEOUT).await?;
        println!(
            "{role} of 3 is cut from the database for {away:?}: a message took {longest:.1?} at most, a login elsewhere \
             {longest_login:.1?}; afterwards a login there works after {login:.1?}, all agree after {:.1?}",
            healed.elapsed()
        );
        ensure!(login < LOGIN_MAX, "a login there took {login:.1?}");
        expect_only_lost(&mut people, &marks, &[], &everybody).await?;
    }
    fleet.finish()
}

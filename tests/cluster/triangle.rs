//! Two of three servers lose their connection to each other; the third is still connected to both.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::wire::Wire;
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    net::Peer::Server,
    network_fleet::{LATE, NAMES},
    person::{Person, all_exchange_messages, all_see_available},
};

/// Duration for which the fault is watched.
const WATCH_SECS: u64 = 5;
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_two_juniors_without_connection_is_expelled() -> Result<()> {
    let watch = Duration::from_secs(from_env("HEARTH_CLUSTER_WATCH_SECS", WATCH_SECS)?);
    let mut names = NAMES[..3].to_vec();
    names.push(LATE);
    let mut fleet = Fleet::start_cluster_on_network(3, &names).await?;
    // Only the knowledge that it is left out makes a server send its clients away.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut people, everybody) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let senior = fleet.senior()?;
    let juniors: Vec<_> = fleet.active().filter(|it| *it != senior).collect();
    let [one, other] = juniors[..] else {
        unreachable!("three servers less one")
    };

    let began = Instant::now();
    fleet.net()?.cut(Server(one), Server(other))?;
    let expelled = fleet.wait_cut_off(&juniors, TIMEOUT).await?;
    let fenced = began.elapsed();
    fleet.exclude(expelled);
    let mut lost = people.remove(expelled - 1);
    lost.expect_end(TIMEOUT).await?;
    let sent_away = began.elapsed();
    let refusal = Wire::tls(fleet.address(expelled)?, DOMAIN)
        .await?
        .open(DOMAIN)
        .await
        .to_xml();
    ensure!(refusal.contains("cut off from its cluster"), "{refusal}");
    fleet.wait_members(2, TIMEOUT).await?;
    let agreed = began.elapsed();
    let survivor = fleet.active().find(|it| *it != senior).context("one junior goes on")?;
    let (late, login) = fleet.go_online_with_retries(survivor, LATE).await?;
    // The expelled server may try to rejoin. That must not disturb the others.
    let (mut longest, watched) = (Duration::ZERO, Instant::now());
    while watched.elapsed() < watch {
        longest = longest.max(all_exchange_messages(&mut people).await?);
        let state = fleet.state(expelled)?;
        ensure!(
            state != "member",
            "n{expelled} is {state}, but has no connection to one of the others"
        );
        fleet
            .wait_members(2, Duration::ZERO)
            .await
            .context("while one is left out")?;
        tokio::time::sleep(ROUND_INTERVAL).await;
    }

    let healed = Instant::now();
    fleet.net()?.heal(Server(one), Server(other))?;
    fleet.include(expelled);
    fleet.wait_members(3, TIMEOUT).await?;
    println!(
        "two of three do not hear each other: one stops after {fenced:.1?}, its clients are sent away after {sent_away:.1?}, \
         the rest agrees after {agreed:.1?}, a login there \
         took {login:.1?}, a message {longest:.1?} at most; healed, all are members after {:.1?}",
        healed.elapsed()
    );
    people.push(fleet.go_online_with_retries(expelled, NAMES[expelled - 1]).await?.0);
    all_see_available(&mut people, &everybody).await?;
    all_exchange_messages(&mut people).await?;
    late.leave().await?;
    for person in people {
        Person::leave(person).await?;
    }
    fleet.finish()
}

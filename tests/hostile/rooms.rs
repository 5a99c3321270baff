//! An account that sends faster than rooms can process must get backpressure on its own connections.

use futures_util::future::join_all;
use protocol::ns;
use tests::support::process::DOMAIN;

use crate::large_data::Attack;

/// Sends stanzas concurrently from every session except `owner`, draining the responses. Each call to `stanzas` gets a
/// unique index.
async fn flood(attack: &mut Attack, count: usize, stanzas: impl Fn(usize) -> String) {
    const BATCH: usize = 100;
    let stanzas = &stanzas;
    let floods = attack.sessions.iter_mut().enumerate().map(async |(index, session)| {
        for first in (index * count..(index + 1) * count).step_by(BATCH) {
            session
                .send((first..first + BATCH).map(stanzas).collect::<String>())
                .await;
            session.receive_all().await;
        }
    });
    join_all(floods).await;
}

fn join(room: usize) -> String {
    format!(
        "<presence to='r{room}@conference.{DOMAIN}/n'><x xmlns='{}'/></presence>",
        ns::MUC
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_and_leaving_new_rooms_takes_little_memory() {
    let mut attack = Attack::start().await;
    let leave = |room| format!("<presence to='r{room}@conference.{DOMAIN}/n' type='unavailable'/>");
    flood(&mut attack, 400, |room| join(room) + &leave(room)).await;
    attack.finish_within(60 * 1024);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_queries_for_many_rooms_take_little_memory() {
    const ROOMS: usize = 50;
    let mut attack = Attack::start().await;
    for room in 0..ROOMS {
        attack.owner.send(join(room)).await;
        attack.owner.message().await;
    }
    let query = format!("<metadata xmlns='{}'>{}</metadata>", ns::MAM, "x".repeat(30_000));
    let request = |number| {
        format!(
            "<iq to='r{}@conference.{DOMAIN}' type='get' id='q'>{query}</iq>",
            number % ROOMS
        )
    };
    flood(&mut attack, 1000, request).await;
    attack.finish_within(45 * 1024);
}

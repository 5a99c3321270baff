//! A single IP address must not be able to overload an authentication backend.

use futures_util::future::join_all;

use crate::world::{PASSWORD, World, connection, expect};

#[tokio::test]
async fn concurrent_guesses_do_not_exceed_guess_limit() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("juliet", Some("capulet"));
    world.check("juliet", "capulet", Ok("juliet")).await;
    staff.state.lock().seen_passwords.clear();

    let attacker = connection();
    let passwords: Vec<_> = (0..60).map(|number| format!("guess{number}")).collect();
    let gate = staff.gate.write().await;
    let guesses = join_all(passwords.iter().map(|guess| world.plain_at(&attacker, "juliet", guess)));
    let release = async {
        // This login queues for the database behind all guesses.
        world.check("romeo", PASSWORD, Ok("romeo")).await;
        drop(gate);
    };
    tokio::join!(guesses, release);

    // Up to three stragglers can queue as delayed attempts after the limit is reached.
    let seen = staff.state.lock().seen_passwords.len();
    assert!((10..=13).contains(&seen), "{seen} guesses reached the backend");
}

#[tokio::test]
async fn lookups_of_unknown_names_leave_backend_capacity_for_others() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let attacker = connection();
    let names: Vec<_> = (0..60).map(|number| format!("nobody{number}")).collect();
    let gate = staff.gate.write().await;
    let flood = join_all(names.iter().map(|name| world.plain_at(&attacker, name, "guess")));
    let observe = async {
        world.check("romeo", PASSWORD, Ok("romeo")).await;
        let lookups = staff.state.lock().lookups;
        assert!((2..16).contains(&lookups), "{lookups} of 16 request slots are in use");
        drop(gate);
    };
    tokio::join!(flood, observe);
}

#[tokio::test]
async fn repeated_wrong_password_is_throttled_without_affecting_other_users() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let names: Vec<_> = (0..150).map(|number| format!("p{number}")).collect();
    names.iter().for_each(|name| staff.set(name, Some("secret")));
    world.sync("staff").await;

    let office = connection();
    join_all((0..200).map(|_| world.plain_at(&office, "p0", "stale"))).await;
    let repeats = staff.state.lock().seen_passwords.len();
    let storm = join_all(names.iter().map(|name| world.plain_at(&office, name, "secret"))).await;

    for (name, login) in names.iter().zip(&storm) {
        expect(login, Ok(name.as_str()), "reconnect storm");
    }
    assert!(repeats < 60, "{repeats} of 200 repeats reached the backend");
    assert_eq!(world.authenticator.limited_sources()[0].source.network, office.address);
}

#[tokio::test]
async fn guess_at_account_awaiting_adoption_costs_one_lookup() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("romeo", Some("montague"));

    assert!(world.plain("romeo", "guess").await.is_err());
    let state = staff.state.lock();
    assert_eq!(state.seen_passwords, ["guess"]);
    assert_eq!(state.lookups, 2, "expected one lookup and one password check");
}

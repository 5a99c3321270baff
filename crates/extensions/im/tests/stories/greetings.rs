//! Delivery of the message of the day (MOTD) and the welcome message.

use std::sync::Arc;

use im::{GreetingSettings, Settings};
use protocol::{Child, ns};
use testkit::test_router::{Client, Harness};

async fn set_greetings(harness: &Harness, welcome_message: &str, message_of_the_day: &str) {
    harness.settings.store(Arc::new(Settings {
        greetings: GreetingSettings {
            welcome_message: welcome_message.to_owned(),
            message_of_the_day: message_of_the_day.to_owned(),
        },
        ..Settings::default()
    }));
    harness.announce_settings().await;
}

/// Binds a client and makes it available, leaving its inbox unread.
async fn log_in(harness: &Harness, full: &str) -> Client {
    let mut client = harness.client(full).await;
    client.sends("<presence/>").await;
    client
}

/// Drains the client's stanzas and returns the message bodies.
fn texts(client: &mut Client) -> Vec<String> {
    let stanzas = std::iter::from_fn(|| client.next_stanza());
    stanzas
        .filter_map(|stanza| stanza.find("body", ns::CLIENT).map(Child::text))
        .collect()
}

#[tokio::test]
async fn each_user_gets_motd_once() {
    let harness = Harness::open().await;
    let mut juliet = log_in(&harness, "juliet@localhost/balcony").await;
    assert!(texts(&mut juliet).is_empty());
    set_greetings(&harness, "", "Tea at four\r\nin the garden").await;
    let tea = ["Tea at four\nin the garden"];
    assert_eq!(texts(&mut juliet), tea, "online users should get the MOTD immediately");
    set_greetings(&harness, "", "Tea at four\r\nin the garden").await;
    assert!(texts(&mut juliet).is_empty());
    juliet.leaves().await;
    let mut juliet = log_in(&harness, "juliet@localhost/balcony").await;
    assert!(texts(&mut juliet).is_empty());
    let mut romeo = log_in(&harness, "romeo@example.net/orchard").await;
    assert_eq!(texts(&mut romeo), tea, "other users should get the MOTD at login");
    let mut guest = harness.guest("guest@localhost/x").await;
    guest.sends("<presence/>").await;
    assert!(texts(&mut guest).is_empty());

    set_greetings(&harness, "", "Tea at five").await;
    assert_eq!(texts(&mut juliet), ["Tea at five"]);
    set_greetings(&harness, "", "").await;
    assert!(texts(&mut juliet).is_empty());
}

#[tokio::test]
async fn only_new_users_are_welcomed() {
    let harness = Harness::open().await;
    log_in(&harness, "romeo@localhost/orchard").await.leaves().await;
    // Logout times are written along with the message log.
    harness
        .router
        .storage()
        .log()
        .flush()
        .await
        .expect("database call should succeed");
    set_greetings(&harness, "Welcome!", "").await;
    let mut romeo = log_in(&harness, "romeo@localhost/orchard").await;
    assert!(texts(&mut romeo).is_empty());
    let mut juliet = log_in(&harness, "juliet@localhost/balcony").await;
    assert_eq!(texts(&mut juliet), ["Welcome!"]);
    let mut phone = log_in(&harness, "juliet@localhost/phone").await;
    assert!(texts(&mut phone).is_empty());
}

testkit::across_nodes![each_user_gets_motd_once, only_new_users_are_welcomed,];

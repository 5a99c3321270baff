//! Runs the room and file transfer scenarios against the relay. Checks correctness, not performance.

use bench::client::{Accounts, Security, Target};
use bench::process::ServerProcesses;
use bench::relay::Relay;
use bench::report::Report;
use bench::scenario::files::Files;
use bench::scenario::room::Room;
use bench::scenario::{RunContext, Scenario};
use bench::scram::client::KeyCache;

fn run_with_relay(scenario: &Scenario) -> anyhow::Result<Report> {
    let any = "127.0.0.1:0".parse().unwrap();
    let relay = Relay::bind(any, any, "bench").unwrap();
    let target = Target {
        domain: "localhost".to_owned(),
        addresses: vec![relay.addresses.tls],
        security: Security::Direct,
        accounts: Accounts::default(),
        sources: 4,
    };
    let _running = relay.spawn().unwrap();
    scenario.run(&mut RunContext {
        target: &target,
        server: &ServerProcesses::default(),
        keys: &mut KeyCache::default(),
    })
}

#[test]
fn occupants_receive_each_message_once() {
    let room = Room {
        rooms: 2,
        occupants: 5,
        warm_up: 0.05,
        seconds: 0.2,
        ..Room::default()
    };
    let report = run_with_relay(&Scenario::Room(room)).unwrap();
    let deliveries = report.deliveries.unwrap();
    assert!(report.count > 0);
    assert_eq!(report.latency.total(), report.count);
    assert!(deliveries.sent >= report.count && deliveries.sent.is_multiple_of(5));
    let anomalies = (deliveries.lost, deliveries.duplicated, deliveries.reordered);
    assert_eq!(anomalies, (0, 0, 0));
    assert_eq!((report.sessions, report.failed_sessions), (10, 0));
    let times = report.room.unwrap();
    assert!(times.last_recipient_latency.total() > 0 && times.joins.total() > 0);
    assert_eq!(times.joins.total(), times.leaves.total());
}

#[test]
fn relay_returns_upload_slot() {
    // No upload base URL is configured, so the slot contains only a path.
    let error = run_with_relay(&Scenario::Files(Files::default())).unwrap_err();
    assert!(
        format!("{error:#}").contains("\"/bench\" is not a plain HTTP URL"),
        "{error:#}"
    );
}

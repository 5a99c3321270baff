//! Runs the chat, login and idle scenarios against the relay, covering every transport. Checks correctness, not
//! performance.

use bench::client::{Accounts, Security, Target};
use bench::process::ServerProcesses;
use bench::relay::{Relay, RunningRelay};
use bench::report::Report;
use bench::scenario::chat::Chat;
use bench::scenario::idle::Idle;
use bench::scenario::login::Login;
use bench::scenario::{RunContext, Scenario};
use bench::scram::client::KeyCache;

const TRANSPORTS: [Security; 4] = [
    Security::Plain,
    Security::Starttls,
    Security::Direct,
    Security::WebSocket,
];

fn relay(security: Security) -> (RunningRelay, Target) {
    let any = "127.0.0.1:0".parse().unwrap();
    let relay = Relay::bind(any, any, "bench").unwrap();
    let address = match security {
        Security::Direct | Security::WebSocket => relay.addresses.tls,
        Security::Plain | Security::Starttls => relay.addresses.starttls,
    };
    let target = Target {
        domain: "localhost".to_owned(),
        addresses: vec![address],
        security,
        accounts: Accounts::default(),
        sources: 4,
    };
    (relay.spawn().unwrap(), target)
}

fn run_scenario(target: &Target, scenario: &Scenario) -> anyhow::Result<Report> {
    let pid = i32::try_from(std::process::id()).unwrap();
    scenario.run(&mut RunContext {
        target,
        server: &ServerProcesses {
            pids: vec![pid],
            database: None,
        },
        keys: &mut KeyCache::default(),
    })
}

fn check_chat(security: Security, chat: &Chat) {
    let (_relay, target) = relay(security);
    let report = run_scenario(&target, &Scenario::Chat(chat.clone())).unwrap();
    let deliveries = report.deliveries.unwrap();
    let case = format!("{security:?} {chat:?}: {deliveries:?}");
    assert!(report.count > 0, "{case}");
    assert!(deliveries.sent >= report.count, "{case}");
    assert_eq!(report.latency.total(), report.count, "{case}");
    assert_eq!((deliveries.lost, deliveries.duplicated), (0, 0), "{case}");
    assert_eq!((deliveries.reordered, deliveries.unacknowledged), (0, 0), "{case}");
    assert_eq!(report.sessions, if chat.carbons { 16 } else { 8 }, "{case}");
    assert_eq!(report.failed_sessions, 0, "{case}");
    assert!(report.cpu_per_op().unwrap() > 0.0, "{case}");
}

fn short_chat() -> Chat {
    Chat {
        sessions: 8,
        warm_up: 0.05,
        seconds: 0.2,
        ..Chat::default()
    }
}

#[test]
fn messages_arrive_once_and_in_order_over_every_connection_type() {
    for security in TRANSPORTS {
        for sm in [false, true] {
            check_chat(security, &Chat { sm, ..short_chat() });
        }
    }
}

#[test]
fn messages_arrive_once_and_in_order_for_every_traffic_pattern() {
    check_chat(
        Security::Direct,
        &Chat {
            window: 7,
            ..short_chat()
        },
    );
    check_chat(
        Security::Direct,
        &Chat {
            store: true,
            full: true,
            ..short_chat()
        },
    );
    check_chat(
        Security::Direct,
        &Chat {
            text: 40_000,
            window: 5,
            ..short_chat()
        },
    );
    check_chat(
        Security::Direct,
        &Chat {
            rate: Some(500),
            sm: true,
            ..short_chat()
        },
    );
}

#[test]
fn second_devices_receive_carbons() {
    for full in [false, true] {
        let chat = Chat {
            sm: true,
            carbons: true,
            full,
            ..short_chat()
        };
        check_chat(Security::Direct, &chat);
    }
}

#[test]
fn logins_complete_and_are_counted() {
    for security in TRANSPORTS {
        let (_relay, target) = relay(security);
        let login = Login {
            accounts: 5,
            in_flight: 3,
            rate: None,
            available: true,
            seconds: 0.2,
        };
        let report = run_scenario(&target, &Scenario::Login(login)).unwrap();
        assert!(report.count > 0, "{security:?}");
        assert_eq!(report.latency.total(), report.count, "{security:?}");
    }
}

#[test]
fn idle_sessions_stay_connected() {
    let (_relay, target) = relay(Security::Starttls);
    let idle = Idle {
        sessions: 20,
        sm: true,
        seconds: 0.1,
    };
    let report = run_scenario(&target, &Scenario::Idle(idle)).unwrap();
    assert_eq!(report.sessions, 20);
    assert_eq!(report.failed_sessions, 0);
    assert!(report.bytes_per_session().is_some());
}

#[test]
fn wrong_password_is_reported_as_not_authorized() {
    let (_relay, mut target) = relay(Security::Direct);
    target.accounts.password = "guess".to_owned();
    let login = Login {
        accounts: 1,
        ..Login::default()
    };
    let error = run_scenario(&target, &Scenario::Login(login)).unwrap_err();
    assert!(format!("{error:#}").contains("not-authorized"), "{error:#}");
}

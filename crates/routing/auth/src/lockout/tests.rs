#![allow(clippy::unwrap_used)]

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

struct World {
    lockout: Lockout,
    settings: Settings,
    now: Timestamp,
}

impl World {
    fn new() -> Self {
        Self {
            lockout: Lockout::new(b"secret".to_vec()),
            settings: Settings::default(),
            now: storage::time(1_000),
        }
    }

    fn attempt(&self, name: &str, from: &str) -> Attempt {
        Attempt {
            source: LoginSource::new(LoginKind::Xmpp, from.parse().unwrap()),
            target: self.lockout.target("example.org", name),
        }
    }

    /// Records one wrong password.
    fn guess(&self, name: &str, from: &str, password: &str) -> CrossedThresholds {
        let attempt = self.attempt(name, from);
        let guess = Guess::Secret(password);
        self.lockout
            .record_failure(attempt, None, guess, self.now, &self.settings)
    }

    /// Records a wrong password for each of `count` accounts.
    fn guess_accounts(&self, count: u32, from: &str) {
        for account in 0..count {
            self.guess(&format!("user{account}"), from, "guess");
        }
    }

    /// Records `count` distinct wrong passwords for one account.
    fn guess_passwords(&self, count: u32, name: &str, from: &str) {
        for password in 0..count {
            self.guess(name, from, &password.to_string());
        }
    }

    fn succeed(&self, name: &str, from: &str) {
        self.lockout.record_success(self.attempt(name, from), self.now);
    }

    fn is_blocked(&self, name: &str, from: &str) -> bool {
        self.lockout
            .is_blocked(self.attempt(name, from), self.now, &self.settings)
    }

    /// Queues an attempt and returns its delay in milliseconds.
    fn schedule_attempt(&self, name: &str, from: &str) -> Option<u128> {
        let turn = self
            .lockout
            .schedule_attempt(self.attempt(name, from), self.now, &self.settings);
        turn.map(|delay| delay.as_millis())
    }
}

/// Each case runs a scenario, then checks whether 192.0.2.1 is blocked for Juliet, who has never logged in from it.
#[test]
fn ip_is_blocked_after_failures_on_many_accounts() {
    type Story = fn(&World);
    let stories: [(&str, Story, bool); 9] = [
        ("nothing", |_| {}, false),
        ("19 accounts", |world| world.guess_accounts(19, "192.0.2.1"), false),
        ("20 accounts", |world| world.guess_accounts(20, "192.0.2.1"), true),
        (
            "20 accounts, elsewhere",
            |world| world.guess_accounts(20, "192.0.2.2"),
            false,
        ),
        (
            "one old password, saved in a client",
            |world| {
                for _ in 0..10_000 {
                    world.guess("romeo", "192.0.2.1", "old");
                }
            },
            false,
        ),
        (
            "many passwords for a different account",
            |world| world.guess_passwords(10_000, "romeo", "192.0.2.1"),
            false,
        ),
        (
            "20 accounts, and a successful login to one of them",
            |world| {
                world.guess_accounts(20, "192.0.2.1");
                world.succeed("user7", "192.0.2.1");
            },
            false,
        ),
        (
            "20 accounts, and a successful login to the attacker's own account",
            |world| {
                world.guess_accounts(20, "192.0.2.1");
                world.succeed("mallory", "192.0.2.1");
            },
            true,
        ),
        ("1,000 accounts", |world| world.guess_accounts(1_000, "192.0.2.1"), true),
    ];
    for (story, run, expected) in stories {
        let world = World::new();
        run(&world);
        assert_eq!(world.is_blocked("juliet", "192.0.2.1"), expected, "{story}");
        let is_other_ip_blocked = world.is_blocked("juliet", "203.0.113.1");
        assert!(
            !is_other_ip_blocked,
            "{story}: an IP address without failures must not be blocked"
        );
    }
}

#[test]
fn twentieth_account_crosses_threshold_once_and_block_expires_after_one_hour() {
    let mut world = World::new();
    for account in 1..=25 {
        let crossed = world.guess(&format!("user{account}"), "192.0.2.1", "guess");
        assert_eq!(crossed.is_address_blocked, account == 20, "{account}");
    }
    world.now += HOUR - Duration::from_micros(1);
    assert!(world.is_blocked("juliet", "192.0.2.1"));
    world.now += Duration::from_micros(1);
    assert!(!world.is_blocked("juliet", "192.0.2.1"));
}

#[test]
fn account_is_not_blocked_from_known_ip() {
    let world = World::new();
    world.succeed("juliet", "192.0.2.1");
    world.guess_accounts(1_000, "192.0.2.1");
    world.guess_passwords(1_000, "juliet", "192.0.2.1");
    assert!(!world.is_blocked("juliet", "192.0.2.1"));
    assert!(world.is_blocked("romeo", "192.0.2.1"));
    assert!(
        world.schedule_attempt("juliet", "192.0.2.1").unwrap() > 0,
        "attempts should still be delayed"
    );
}

#[test]
fn account_is_delayed_then_blocked_only_for_guessing_ip() {
    let mut world = World::new();
    world.guess_passwords(9, "juliet", "192.0.2.1");
    assert_eq!(world.schedule_attempt("juliet", "192.0.2.1"), Some(0));
    assert!(world.guess("juliet", "192.0.2.1", "a tenth").is_account_delayed);
    // Attempts are serialized, and only a few can queue.
    let delays = [(); 5].map(|()| world.schedule_attempt("juliet", "192.0.2.1"));
    assert_eq!(delays, [Some(500), Some(1_000), Some(1_500), None, None]);
    world.now += Duration::from_millis(1_500);
    assert_eq!(world.schedule_attempt("juliet", "192.0.2.1"), Some(500));
    for (name, from) in [("juliet", "192.0.2.2"), ("romeo", "192.0.2.1")] {
        assert_eq!(world.schedule_attempt(name, from), Some(0), "{name} from {from}");
    }

    world.guess_passwords(89, "juliet", "192.0.2.1");
    assert!(!world.is_blocked("juliet", "192.0.2.1"));
    world.now += Duration::from_secs(60);
    assert_eq!(
        world.schedule_attempt("juliet", "192.0.2.1"),
        Some(5_000),
        "the delay should be capped"
    );
    world.guess_passwords(100, "juliet", "192.0.2.1");
    assert!(world.is_blocked("juliet", "192.0.2.1"));
    assert!(!world.is_blocked("juliet", "192.0.2.2") && !world.is_blocked("romeo", "192.0.2.1"));
    world.now += HOUR;
    assert_eq!(world.schedule_attempt("juliet", "192.0.2.1"), Some(0));
}

#[test]
fn repeated_guesses_count_once() {
    let world = World::new();
    let fail = |guess| {
        let attempt = world.attempt("juliet", "192.0.2.1");
        world
            .lockout
            .record_failure(attempt, None, guess, world.now, &world.settings);
        world.lockout.counts(attempt, world.now).guesses
    };
    let streams = ["192.0.2.1:1000", "192.0.2.1:1001"].map(|client| Guess::Stream(client.parse().unwrap()));
    for (guess, expected) in [
        (Guess::Secret("old"), 1),
        (Guess::Secret("old"), 1),
        (Guess::Secret("older"), 2),
        (Guess::Secret("old"), 2),
        (streams[0], 3),
        (streams[0], 3),
        (streams[1], 4),
        (Guess::Secret("old"), 4),
        (Guess::Secret("older"), 4),
    ] {
        assert_eq!(fail(guess), expected, "{guess:?}");
    }
}

#[test]
fn ipv6_failures_are_counted_per_prefix() {
    let world = World::new();
    for account in 0..20 {
        world.guess(&format!("user{account}"), &format!("2001:db8::{account:x}"), "guess");
    }
    assert!(world.is_blocked("juliet", "2001:db8::ffff"));
    assert!(!world.is_blocked("juliet", "2001:db8:0:1::1"));
}

#[test]
fn login_kinds_are_counted_separately() {
    let world = World::new();
    world.guess_accounts(20, "192.0.2.1");
    for kind in LoginKind::ALL {
        let source = LoginSource::new(kind, "192.0.2.1".parse().unwrap());
        let is_blocked = world.lockout.is_address_blocked(source, world.now, &world.settings);
        assert_eq!(is_blocked, kind == LoginKind::Xmpp, "{kind:?}");
    }
}

#[test]
fn exemption_takes_effect_immediately() {
    for (from, exempt) in [("127.0.0.1", "127.0.0.1"), ("2001:db8::2", "2001:db8::1")] {
        let mut world = World::new();
        world.guess_accounts(20, from);
        assert!(world.is_blocked("juliet", from));
        world.settings.exempt_addresses = vec![exempt.parse().unwrap()];
        assert!(!world.is_blocked("juliet", from));
        assert_eq!(world.lockout.limited_sources(world.now, &world.settings), []);
        world.settings.exempt_addresses.clear();
        assert!(
            world.is_blocked("juliet", from),
            "removing the exemption should restore the block"
        );
    }
}

#[test]
fn limited_ips_are_listed_until_cleared() {
    let world = World::new();
    world.guess_accounts(20, "192.0.2.1");
    world.guess_accounts(19, "192.0.2.2");
    world.guess_passwords(10, "nobody", "192.0.2.2");
    let juliet = AccountId::new(7);
    for password in 0..12 {
        let attempt = world.attempt("juliet", "192.0.2.3");
        let password = password.to_string();
        let guess = Guess::Secret(&password);
        world
            .lockout
            .record_failure(attempt, Some(juliet), guess, world.now, &world.settings);
    }
    let listed = || world.lockout.limited_sources(world.now, &world.settings);
    let expected = |address: &str, is_blocked, accounts, guessed: &[(AccountId, u32)]| LimitedSource {
        source: LoginSource::new(LoginKind::Xmpp, address.parse().unwrap()),
        is_blocked,
        accounts,
        targeted_accounts: guessed.to_vec(),
        until: world.now + HOUR,
    };
    let blocked = expected("192.0.2.1", true, 20, &[]);
    // 192.0.2.2 targeted a nonexistent account, so no accounts are listed for it.
    let delayed = expected("192.0.2.3", false, 1, &[(juliet, 12)]);
    let also_blocked = expected("192.0.2.2", true, 20, &[]);
    assert_eq!(listed(), [blocked, also_blocked.clone(), delayed.clone()]);
    world.lockout.clear(Some("192.0.2.1".parse().unwrap()));
    assert_eq!(listed(), [also_blocked, delayed]);
    assert!(!world.is_blocked("juliet", "192.0.2.1"));
    world.lockout.clear(None);
    assert_eq!(listed(), []);
    assert_eq!(world.schedule_attempt("juliet", "192.0.2.3"), Some(0));
}

#[test]
fn tables_never_exceed_their_maximum_size() {
    let world = World::new();
    for number in 0..u32::try_from(MAX_KNOWN_ADDRESSES).unwrap() + 1_000 {
        let from = std::net::Ipv4Addr::from(number).to_string();
        world.guess("juliet", &from, "guess");
        world.succeed("romeo", &from);
    }
    let state = world.lockout.state.lock();
    let sizes = [state.sources.len(), state.known_addresses.len()];
    assert_eq!(sizes, [MAX_SOURCES, MAX_KNOWN_ADDRESSES]);
}

/// Failure counts that two nodes share synchronously.
#[derive(Default)]
struct SharedCounts(Mutex<BTreeMap<LoginSource, SourceFailures>>);

impl SharedFailures for SharedCounts {
    fn failures(&self, source: LoginSource) -> SourceFailures {
        self.0.lock().get(&source).cloned().unwrap_or_default()
    }

    fn all(&self) -> Vec<(LoginSource, SourceFailures, Timestamp)> {
        let sources = self.0.lock();
        let with_expiry = sources
            .iter()
            .map(|(source, failures)| (*source, failures.clone(), Timestamp::UNIX_EPOCH + HOUR));
        with_expiry.collect()
    }

    fn record(&self, login: LoginEvent) {
        self.0.lock().entry(login.source).or_default().apply(&login);
    }
}

#[test]
fn failures_are_aggregated_across_nodes() {
    let one = World::new();
    let other = World::new();
    let shared = Arc::new(SharedCounts::default());
    one.lockout.share(Arc::clone(&shared) as _);
    other.lockout.share(shared);
    for account in 1..=10 {
        let crossed = one.guess(&format!("a{account}"), "192.0.2.1", "guess");
        assert!(!crossed.is_address_blocked);
        let crossed = other.guess(&format!("b{account}"), "192.0.2.1", "guess");
        assert_eq!(crossed.is_address_blocked, account == 10);
    }
    assert!(one.is_blocked("juliet", "192.0.2.1") && other.is_blocked("juliet", "192.0.2.1"));
    assert_eq!(one.lockout.limited_sources(one.now, &one.settings).len(), 1);
    for password in 0..5 {
        one.guess("juliet", "192.0.2.2", &format!("a{password}"));
        other.guess("juliet", "192.0.2.2", &format!("b{password}"));
    }
    assert_eq!(one.schedule_attempt("juliet", "192.0.2.2"), Some(500));
    // A success on one node also clears the shared failures recorded by its peer.
    other.succeed("juliet", "192.0.2.2");
    assert_eq!(other.schedule_attempt("juliet", "192.0.2.2"), Some(0));
}

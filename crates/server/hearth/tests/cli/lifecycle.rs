use std::os::unix::net::UnixDatagram;

use nix::sys::signal::Signal;
use serde_json::Value;
use storage::{Options, Storage};

use crate::{
    check::PORTS,
    cluster::postgres,
    home::{Home, block_on},
    stream::Stream,
};

#[test]
fn first_start_needs_no_configuration_and_prints_next_steps() {
    let home = Home::new();
    let server = home.start(&[]);
    for expected in [
        "is serving localhost",
        "(STARTTLS)",
        "(direct TLS)",
        "http://127.0.0.1:",
        "sqlite:data/hearth.db",
        "self-signed, in data/certs",
    ] {
        assert!(
            server.startup_message.contains(expected),
            "{expected:?} is missing: {}",
            server.startup_message
        );
    }
    let command = server.startup_message.lines().last().unwrap().trim();
    assert!(command.ends_with(" account add alice@localhost"), "{command}");
    home.shell(&format!("cd / && {command} --password-stdin"), "secret\n")
        .done();
    assert_eq!(
        home.hearth(&["account", "list", "--json"]).json()[0]["jid"],
        "alice@localhost"
    );
    assert!(home.path("data/hearth.db").exists() && home.path("data/certs").exists());
    server.stop();
}

#[test]
fn data_files_are_private_to_owner() {
    use std::os::unix::fs::PermissionsExt;
    let home = Home::new();
    std::fs::create_dir(home.path("data")).unwrap();
    let server = home.start(&[]);
    let mut directories = vec![home.path("data/certs")];
    let files = std::fs::read_dir(home.path("data"))
        .unwrap()
        .chain(std::fs::read_dir(directories.pop().unwrap()).unwrap());
    // Certificates are public.
    let is_secret = |file: &std::fs::DirEntry| !file.file_name().to_string_lossy().ends_with(".crt");
    for file in files.map(Result::unwrap).filter(is_secret) {
        let mode = file.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", file.path().display());
    }
    server.stop();
}

#[test]
fn ready_file_lists_all_listeners() {
    let home = Home::new();
    home.write("ready.json", "left from an earlier start");
    let server = home.start(&[]);
    for listener in [
        "c2s",
        "c2s_tls",
        "s2s",
        "s2s_tls",
        "components",
        "http",
        "http_tls",
        "admin",
    ] {
        let address = server.address(listener);
        assert!(
            address.ip().is_loopback() && address.port() != 0,
            "{listener} {address}"
        );
        std::net::TcpStream::connect(address).unwrap();
    }
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(server.pid()), None)
        .expect("the process should still be running");
    server.stop();
}

#[test]
fn empty_list_disables_listener() {
    let home = Home::new();
    let server = home.start_on(["", "127.0.0.1:0,127.0.0.1:0", ""], &[]);
    let count = |listener: &str| server.ready[listener].as_array().unwrap().len();
    assert_eq!((count("c2s"), count("c2s_tls"), count("admin")), (0, 2, 0));
    server.stop();
}

#[test]
fn second_server_on_same_data_directory_is_rejected() {
    let home = Home::new();
    let server = home.start(&[]);
    let second = home.hearth(&["run", "--c2s-listen", "127.0.0.1:0"]);
    second.failed(
        1,
        &format!(
            "the data directory data is in use by another server (process {})",
            server.pid()
        ),
    );
    assert!(
        server.get("/readyz").contains("200 OK"),
        "the first server should be unaffected"
    );
    server.stop();
    home.start(&[]).stop();
}

#[test]
fn server_starts_after_sigkill() {
    let home = Home::new();
    let server = home.start(&[]);
    server.signal(Signal::SIGKILL);
    assert_ne!(server.wait(), Some(0));
    home.add_account("alice@localhost");
    home.start(&[]).stop();
}

#[test]
fn startup_reports_every_port_conflict_with_its_key() {
    let home = Home::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let settings = [
        ("--c2s-listen", "c2s.listen"),
        ("--c2s-tls-listen", "c2s.tls_listen"),
        ("--s2s-listen", "s2s.listen"),
        ("--s2s-tls-listen", "s2s.tls_listen"),
        ("--components-listen", "components.listen"),
        ("--http-listen", "http.listen"),
        ("--http-tls-listen", "http.tls_listen"),
        ("--admin-listen", "admin.listen"),
        ("--admin-tls-listen", "admin.tls_listen"),
    ];
    let flags = settings.iter().flat_map(|(flag, _)| [*flag, &address]);
    let arguments: Vec<&str> = std::iter::once("run").chain(flags).collect();
    let outcome = home.hearth(&arguments);
    for (_, key) in settings {
        outcome.failed(1, &format!("{key}: cannot listen on {address}: "));
    }
    home.hearth(&["account", "list"]).failed(1, "has not been initialized");
}

#[test]
fn error_names_unreachable_database() {
    let home = Home::new();
    home.write(
        "hearth.toml",
        "database.url = \"postgres://hearth@127.0.0.1:1/hearth\"\n",
    );
    for arguments in [[&["run"], &PORTS[..]].concat(), vec!["account", "list"]] {
        home.hearth(&arguments)
            .failed(1, "failed to open the database: no response from 127.0.0.1:1: ");
    }
}

#[test]
fn server_waiting_for_database_is_unhealthy_and_stoppable() {
    let home = Home::new();
    let settings = "database = { url = \"postgres://hearth@127.0.0.1:1/hearth\", wait_secs = 600 }\n";
    home.write("hearth.toml", settings);
    let hearth = env!("CARGO_BIN_EXE_hearth");
    let script = format!(
        "{hearth} run {} 2> log &
         until grep -qs 'waiting for the database: no response' log; do kill -0 $! || exit; sleep 0.1; done
         {hearth} health; echo $?
         kill $!; wait $!",
        PORTS.join(" ")
    );
    assert_eq!(home.shell(&script, "").done(), "1\n");

    let run = [&["run", "--database-wait-secs", "1"], &PORTS[..]].concat();
    home.hearth(&run).failed(1, "failed to open the database");
}

#[test]
fn health_succeeds_only_while_server_runs() {
    let home = Home::new();
    let server = home.start(&[]);
    assert_eq!(home.hearth(&["health"]).done(), "ready\n");
    server.stop();
    home.hearth(&["health"]).failed(1, "not ready: no server is responding");
    let stopped = home.hearth(&["health", "--json"]);
    assert!(stopped.out.contains(r#""status": "not ready""#), "{stopped:?}");
}

/// PostgreSQL emits a notice when the tables already exist. Filtering it out must not swallow the next log line.
#[test]
#[ignore = "needs a database server"]
fn startup_with_existing_schema_is_logged() {
    let home = Home::new();
    let fresh = postgres();
    home.write("hearth.toml", &format!("database.url = \"{}\"\n", fresh.url()));
    for starts in 1..=2 {
        home.start(&[]).stop();
        let log = home.read("log");
        assert_eq!(log.matches(" ready listeners=").count(), starts, "{log}");
    }
}

#[test]
fn sigterm_closes_streams_and_flushes_messages() {
    let home = Home::with_database();
    home.write("hearth.toml", "[properties]\nc2s.tls_required = false\n");
    for user in ["alice", "bob"] {
        home.add_account(&format!("{user}@localhost"));
    }
    let server = home.start(&[]);
    let mut alice = Stream::open(server.address("c2s"));
    alice.log_in("alice");
    for number in 0..50 {
        alice.send(&format!(
            "<message to='bob@localhost' type='chat' id='m{number}'><body>{number}</body></message>"
        ));
    }
    // The ping response proves that the server has read all earlier stanzas.
    alice.send("<iq type='get' id='p' to='localhost'><ping xmlns='urn:xmpp:ping'/></iq>");
    alice.read_until("id='p'");

    server.signal(Signal::SIGTERM);

    let end_of_stream = alice.read_to_end();
    assert!(
        end_of_stream.contains("<system-shutdown") && end_of_stream.ends_with("</stream:stream>"),
        "{end_of_stream}"
    );
    drop(alice);
    assert_eq!(server.wait(), Some(0), "{}", home.read("log"));
    assert_eq!(stored_for_bob(&home), 50);
}

fn stored_for_bob(home: &Home) -> u64 {
    block_on(async {
        let url = format!("sqlite:{}", home.path("data/hearth.db").display());
        let storage = Storage::open(&Options::new(url)).await.unwrap();
        let host = storage.hosts().find("localhost").await.unwrap().unwrap();
        let bob = storage.accounts().find(host, "bob").await.unwrap().unwrap();
        storage.log().usage(bob.id.into()).await.unwrap().rows
    })
}

#[test]
fn sessions_are_listed_and_closed() {
    let home = Home::with_database();
    home.write("hearth.toml", "[properties]\nc2s.tls_required = false\n");
    home.add_account("alice@localhost");
    let server = home.start(&[]);
    let mut alice = Stream::open(server.address("c2s"));
    alice.log_in("alice");
    let sessions = home.hearth(&["session", "list", "--json"]).json();
    assert_eq!(
        (sessions[0]["jid"].clone(), sessions[0]["mechanism"].clone()),
        ("alice@localhost/x".into(), "SCRAM-SHA-256".into())
    );
    alice.send("<presence/>");
    alice.read_until("<presence");
    let hello = ["announce", "hello <all>", "--host", "localhost"];
    assert_eq!(home.hearth(&hello).done(), "sessions reached: 1\n");
    assert!(alice.read_until("</message>").contains("hello &lt;all>"));
    home.hearth(&[&hello[..], &["--node", "1"]].concat())
        .failed(2, "cannot be used with");
    home.hearth(&["session", "close", "alice@localhost/x", "--reason", "tea time"])
        .done();
    let end_of_stream = alice.read_to_end();
    assert!(
        end_of_stream.contains("<policy-violation") && end_of_stream.contains("tea time"),
        "{end_of_stream}"
    );

    let mut alice = Stream::open(server.address("c2s"));
    alice.log_in("alice");
    home.hearth(&["account", "lock", "alice@localhost"]).done();
    assert!(
        alice.read_to_end().contains("<not-authorized"),
        "locking an account should close its sessions"
    );
    home.hearth(&["session", "close", "alice@localhost"])
        .failed(1, "session alice@localhost not found");
    server.stop();
}

#[test]
fn log_prints_recent_lines() {
    let home = Home::with_database();
    home.hearth(&["log"])
        .failed(1, "no server is running on this data directory");
    let server = home.start(&[]);
    home.hearth(&["host", "add", "montague.example"]).done();
    let about_hosts = ["log", "--text", "HOST Added"];
    let lines = |options: &[&str]| home.hearth(&[&about_hosts[..], options].concat()).done();
    assert!(lines(&[]).contains(" INFO  "), "{}", home.read("log"));
    assert_eq!(lines(&["--level", "error"]), "");
    assert_eq!(lines(&["--module", "other"]), "");
    home.hearth(&["log", "--level", "loud"])
        .failed(1, "the level must be error, warn, info, debug or trace");
    server.stop();
}

#[test]
fn restart_keeps_pid() {
    let home = Home::with_database();
    let server = home.start(&[]);
    let addresses = home.read("ready.json");
    let nodes = home.hearth(&["cluster", "nodes", "--json"]).json();
    home.hearth(&["cluster", "restart", &nodes[0]["id"].to_string()]).done();
    // Commands block while the server is starting, which paces this loop. The restarted server binds different ports.
    while home.read("ready.json") == addresses {
        home.hearth(&["cluster", "status"]);
    }
    server.stop();
}

#[test]
fn monitoring_endpoints_respond() {
    let home = Home::new();
    let server = home.start(&[]);
    assert!(server.get("/healthz").contains("200 OK"));
    assert!(server.get("/readyz").contains("200 OK"));
    let metrics = server.get("/metrics");
    assert!(metrics.contains("hearth_process_resident_memory_bytes"), "{metrics}");
    assert!(!metrics.contains('@'), "metrics must not contain JIDs: {metrics}");
    assert!(
        server.get("/").contains("303 See Other"),
        "the console should redirect to the login page"
    );
    server.stop();
}

#[test]
fn json_log_format_writes_json_lines() {
    let home = Home::new();
    home.start(&["--log-format", "json"]).stop();
    let log = home.read("log");
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let logged = |message: &str| {
        lines
            .iter()
            .any(|line| line["message"] == message && line["level"] == "INFO")
    };
    assert!(logged("ready") && logged("stopped"), "{log}");
}

#[test]
fn second_signal_does_not_wait_for_clients() {
    let home = Home::with_database();
    home.write("hearth.toml", "[properties]\nc2s.tls_required = false\n");
    home.add_account("alice@localhost");
    let server = home.start(&[]);
    let mut alice = Stream::open(server.address("c2s"));
    alice.log_in("alice");
    server.signal(Signal::SIGTERM);
    // The server closes its side of the stream, while the client deliberately leaves its side open.
    alice.read_until("</stream:stream>");
    server.signal(Signal::SIGTERM);
    assert_eq!(server.wait(), Some(0));
    let log = home.read("log");
    assert!(log.contains("second stop signal") && log.contains("stopped"), "{log}");
    drop(alice);
}

#[test]
fn systemd_is_notified_of_every_state() {
    let home = Home::new();
    let socket = UnixDatagram::bind(home.path("notify")).unwrap();
    let server = home.start_with(&[("NOTIFY_SOCKET", "notify"), ("WATCHDOG_USEC", "200000")]);
    let mut buffer = [0; 256];
    let mut until = |wanted: &str| {
        while {
            let read = socket.recv(&mut buffer).unwrap();
            !std::str::from_utf8(&buffer[..read]).unwrap().contains(wanted)
        } {}
    };
    until("READY=1");
    until("WATCHDOG=1");
    server.signal(Signal::SIGHUP);
    until("RELOADING=1");
    until("READY=1");
    server.signal(Signal::SIGTERM);
    until("STOPPING=1");
    assert_eq!(server.wait(), Some(0));
}

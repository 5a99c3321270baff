//! Runs Pebble, Let's Encrypt's test CA for ACME (RFC 8555). Pebble validates every challenge, rejects 5% of nonces and
//! randomizes whatever the standard leaves unspecified.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tests::support::{child::Guarded, ports};

use crate::browser::exchange;
use crate::fixture::{POLL_INTERVAL, TIMEOUT};
use crate::test_ca::TestCa;

/// A running Pebble with its own DNS server, which resolves every name to this machine.
pub(super) struct Pebble {
    dir: TempDir,
    address: SocketAddr,
    /// Socket address of the DNS server's management API.
    dns_management: SocketAddr,
    _dns_server: Guarded,
    _process: Guarded,
}

impl Pebble {
    /// Starts Pebble, which validates challenges against `http_port` and serves a certificate issued by `ca`.
    /// `extra_config` is merged into its configuration.
    pub(super) fn start(ca: &TestCa, http_port: u16, extra_config: Value) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let path = |name: &str| dir.path().join(name);
        let issued = ca.issue(&["localhost"])?;
        fs::write(path("chain.pem"), &issued.chain)?;
        fs::write(path("key.pem"), &issued.key)?;
        let [dns, manage_names, listen, manage, tls] = [(); 5].map(|()| ports::reserve());
        let dns = dns?;
        let listen = listen?;
        let manage_names = manage_names?;
        let mut pebble = json!({
            "listenAddress": format!("127.0.0.1:{listen}"),
            "managementListenAddress": format!("127.0.0.1:{}", manage?),
            "certificate": path("chain.pem"),
            "privateKey": path("key.pem"),
            "httpPort": http_port,
            "tlsPort": tls?,
        });
        let extra_config: Map<String, Value> = serde_json::from_value(extra_config)?;
        pebble
            .as_object_mut()
            .expect("configuration is a JSON object")
            .extend(extra_config);
        fs::write(path("pebble.json"), json!({ "pebble": pebble }).to_string())?;

        let dns_server = Guarded::spawn(
            Command::new("pebble-challtestsrv").args([
                "-http01=",
                "-https01=",
                "-tlsalpn01=",
                "-defaultIPv4=127.0.0.1",
                "-defaultIPv6=",
                &format!("-dns01=127.0.0.1:{dns}"),
                &format!("-management=127.0.0.1:{manage_names}"),
            ]),
            &path("names.log"),
        )?;
        let process = Guarded::spawn(
            Command::new("pebble")
                .args(["-strict", "-dnsserver", &format!("127.0.0.1:{dns}"), "-config"])
                .arg(path("pebble.json"))
                .env("PEBBLE_VA_NOSLEEP", "1"),
            &path("pebble.log"),
        )?;

        let pebble = Self {
            address: (Ipv4Addr::LOCALHOST, listen).into(),
            dns_management: (Ipv4Addr::LOCALHOST, manage_names).into(),
            dir,
            _dns_server: dns_server,
            _process: process,
        };
        let start_time = Instant::now();
        while TcpStream::connect(pebble.address).is_err() {
            ensure!(
                start_time.elapsed() < TIMEOUT,
                "pebble is not listening: {}",
                pebble.log()?
            );
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(pebble)
    }

    /// Makes DNS lookups for `name` return SERVFAIL, so that it cannot be validated.
    pub(super) fn fail_dns(&self, name: &str) {
        let body = json!({ "host": format!("{name}.") }).to_string();
        let request = format!(
            "POST /set-servfail HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        assert_eq!(exchange(self.dns_management, request.as_bytes()).status, 200);
    }

    /// Returns the ACME directory URL.
    pub(super) fn directory(&self) -> String {
        format!("https://localhost:{}/dir", self.address.port())
    }

    /// Returns Pebble's output so far.
    pub(super) fn log(&self) -> Result<String> {
        Ok(fs::read_to_string(self.log_file())?)
    }

    fn log_file(&self) -> PathBuf {
        self.dir.path().join("pebble.log")
    }

    /// Returns the number of certificates issued so far.
    pub(super) fn issued(&self) -> Result<usize> {
        Ok(self.log()?.matches("Issued certificate serial").count())
    }
}

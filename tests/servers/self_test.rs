//! Checks that the self-test detects real deployment problems and leaves nothing behind. See `calls` for the TURN
//! steps.

use std::{
    net::SocketAddr,
    process::Command,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ops::server::{SelfTest, SelfTestStep, TestOutcome};
use tests::support::{
    child,
    monitoring::{until, until_metric, until_warning},
    namespaces::in_own_network,
    process::{DOMAIN, Home, Server},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    runtime::Runtime,
};
use transport::{
    CertificateDirectory, Certificates, InvalidCertificatePolicy, Io, TlsClient, TlsServer, TlsSettings, TlsTarget,
    TrustAnchors,
};

#[test]
fn fresh_server_passes_without_side_effects() -> Result<()> {
    let server = Server::start()?;
    let hearth = |line: &str| server.home().hearth(&line.split(' ').collect::<Vec<_>>(), "");
    hearth("feed set all --types *")?;
    hearth("rule set nothing --actions login,message,upload --effect refuse")?;
    hearth("property set files.types image/png")?;

    let test = self_test(&server)?;
    assert_eq!(outcomes(&test), "PPPPPPPSS", "{test:#?}");
    assert!(hearth("self-test show")?.contains("this server's own certificate"));
    assert_eq!(std::fs::read_dir(server.home().data().join("files"))?.count(), 0);
    server.home().add_account("last", "the last event of all")?;
    let mut events = String::new();
    while !events.contains("account.created") {
        events = hearth("feed read all --json --wait 5")?;
    }
    for kind in ["\"session.", "\"message.", "\"file."] {
        assert!(!events.contains(kind), "{events}");
    }
    Ok(())
}

#[test]
fn wrong_public_url_warns_until_fixed() -> Result<()> {
    let server = Server::start()?;
    let hearth = |arguments: &[&str]| server.home().hearth(arguments, "");
    let elsewhere = format!("http://{}", server.addresses().admin.unwrap());
    hearth(&["property", "set", "http.public_url", &elsewhere])?;
    let test = until_outcome(&server, true)?;
    assert_eq!(outcomes(&test), "PPPPPFSSS", "{test:#?}");
    let message = failed_step(&test).message.to_string();
    assert!(
        message.starts_with(&format!("{elsewhere} responded to the file PUT request")),
        "{message}"
    );
    until(|| hearth(&["warning", "list"])?.find(&message).context("no warning"))?;
    until_metric(&server, "hearth_self_test_failed", 1)?;
    let status = hearth(&["status"]).unwrap_err().to_string();
    assert!(status.contains("FAILED") && status.contains(&message), "{status}");

    hearth(&["property", "unset", "http.public_url"])?;
    until_outcome(&server, false)?;
    until(|| {
        ensure!(!hearth(&["warning", "list"])?.contains("self-test"));
        Ok(())
    })
}

/// The proxy presents a trusted certificate, like an attacker who can pass a CA's domain validation.
#[test]
fn interception_is_detected_and_login_cannot_be_replayed() -> Result<()> {
    in_own_network(|| {
        let runtime = Runtime::new()?;
        let directory = tempfile::tempdir()?;
        let pair = CertificateDirectory::new(directory.path()).ensure(DOMAIN)?.read()?;
        let home = Home::new()?.with("HEARTH_TLS__TRUST", &pair.chain_file().display().to_string());
        let server = home.start()?;
        let proxy = Arc::new(Proxy {
            tls: TlsServer::new(
                &Certificates::new(vec![pair])?,
                TrustAnchors::default(),
                &TlsSettings::default(),
            )?,
            server: server.addresses().c2s_tls,
            captured: Mutex::default(),
        });
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let port = server.addresses().c2s.port();
        let to = listener.local_addr()?;
        shell(&format!(
            "iptables -t nat -A OUTPUT -p tcp --dport {port} -j DNAT --to {to}"
        ))?;
        runtime.spawn(Arc::clone(&proxy).serve(listener));

        let test = self_test(&server)?;
        assert_eq!(outcomes(&test), "PFSSSSSSS", "{test:#?}");
        assert!(
            failed_step(&test).is_serious && failed_step(&test).message.to_string().contains("is not this server's")
        );
        assert_eq!(*proxy.captured.lock().unwrap(), "");

        server
            .home()
            .hearth(&["property", "set", "self_test.expects_proxy", "true"], "")?;
        let test = until_outcome(&server, false)?;
        assert_eq!(outcomes(&test), "PPPPPPPSS", "{test:#?}");

        let overheard = proxy.captured.lock().unwrap().clone();
        let (login, _) = overheard.split_once("</response>").context("no login was captured")?;
        let response = runtime.block_on(async {
            let mut io = proxy.connect().await?;
            io.write_all(format!("{login}</response></stream:stream>").as_bytes())
                .await?;
            io.flush().await?;
            read_until(&mut io, "</stream:stream>").await
        })?;
        assert!(
            response.contains("<not-authorized") && !response.contains("<success"),
            "{response}"
        );
        Ok(())
    })
}

#[test]
fn unreachable_public_ip_warns_about_nat() -> Result<()> {
    in_own_network(|| {
        shell(
            "ip link add eth0 type veth peer router; ip link set eth0 up; ip link set router up
             ip address add 10.0.0.5/24 dev eth0; ip route add default via 10.0.0.1
             iptables -t nat -A OUTPUT -d 192.0.2.1 -p tcp -j DNAT --to 10.0.0.5:9",
        )?;
        let server = Server::start()?;
        server.home().hearth(&["host", "add", "192.0.2.1"], "")?;
        let test = self_test(&server)?;
        assert_eq!(outcomes(&test), "PPPPPPPSSFSSSSSSSS", "{test:#?}");
        assert!(!failed_step(&test).is_serious && failed_step(&test).message.to_string().contains("behind NAT"));
        until_warning(&server, "self-test", "behind NAT")?;
        until_metric(&server, "hearth_self_test_failed", 0)?;
        server.home().hearth(&["status"], "")?;
        Ok(())
    })
}

/// Runs the self-test and checks that the exit status matches the result.
pub(crate) fn self_test(server: &Server) -> Result<SelfTest> {
    let printed = server.home().hearth(&["self-test", "--json"], "");
    let has_failed = printed.is_err();
    // A failed command's output is embedded in the error message.
    let printed = printed.unwrap_or_else(|error| error.to_string());
    let json = printed
        .find("{\n")
        .zip(printed.rfind('}'))
        .with_context(|| printed.clone())?;
    let test: SelfTest = serde_json::from_str(&printed[json.0..=json.1])?;
    ensure!(has_failed == (test.outcome == TestOutcome::Failed), "{printed}");
    Ok(test)
}

/// Summarizes the steps with one character each: `P` for passed, `F` for failed and `S` for skipped.
pub(crate) fn outcomes(test: &SelfTest) -> String {
    let steps = test.hosts.iter().flat_map(|host| &host.steps);
    steps
        .filter_map(|step| format!("{:?}", step.outcome).chars().next())
        .collect()
}

fn failed_step(test: &SelfTest) -> &SelfTestStep {
    let mut steps = test.hosts.iter().flat_map(|host| &host.steps);
    steps.find(|step| step.has_failed()).unwrap()
}

/// Reruns the self-test until it fails or passes, as given by `is_failure`, since property changes apply
/// asynchronously.
fn until_outcome(server: &Server, is_failure: bool) -> Result<SelfTest> {
    until(|| {
        let test = self_test(server)?;
        ensure!(test.failure.is_some() == is_failure, "{test:#?}");
        Ok(test)
    })
}

fn shell(script: &str) -> Result<String> {
    child::run(Command::new("sh").args(["-ec", script]), "")
}

/// A man-in-the-middle proxy that terminates STARTTLS with its own certificate and forwards the stream.
struct Proxy {
    tls: TlsServer,
    server: SocketAddr,
    /// Decrypted client-to-server traffic.
    captured: Mutex<String>,
}

impl Proxy {
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        while let Ok((socket, _)) = listener.accept().await {
            let proxy = Arc::clone(&self);
            tokio::spawn(async move { proxy.intercept(socket).await });
        }
    }

    async fn intercept(&self, mut socket: TcpStream) -> Result<()> {
        const FEATURES: &str = "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' \
            version='1.0'><stream:features><starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/></stream:features>";
        socket.write_all(FEATURES.as_bytes()).await?;
        read_until(&mut socket, "xmpp-tls").await?;
        socket
            .write_all(b"<proceed xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")
            .await?;
        let (mut client, _) = self.tls.accept(socket).await?;
        let mut server = self.connect().await?;
        loop {
            let mut up = Vec::with_capacity(4096);
            let mut down = Vec::with_capacity(4096);
            let count = tokio::select! {
                read = client.read_buf(&mut up) => read?,
                read = server.read_buf(&mut down) => read?,
            };
            ensure!(count > 0, "connection closed");
            self.captured.lock().unwrap().push_str(&String::from_utf8_lossy(&up));
            for (io, bytes) in [(&mut server, up), (&mut client, down)] {
                io.write_all(&bytes).await?;
                io.flush().await?;
            }
        }
    }

    async fn connect(&self) -> Result<Io> {
        let tls = TlsClient::new(
            TrustAnchors::default(),
            InvalidCertificatePolicy::Report,
            Duration::from_secs(60),
        )?;
        let target = TlsTarget {
            domain: DOMAIN,
            alpn: None,
            certificate: None,
        };
        Ok(tls.connect(TcpStream::connect(self.server).await?, target).await?.io)
    }
}

async fn read_until(io: &mut (impl AsyncRead + Unpin), text: &str) -> Result<String> {
    let mut bytes = Vec::with_capacity(4096);
    while !String::from_utf8_lossy(&bytes).contains(text) {
        ensure!(io.read_buf(&mut bytes).await? > 0, "connection closed");
    }
    Ok(String::from_utf8(bytes)?)
}

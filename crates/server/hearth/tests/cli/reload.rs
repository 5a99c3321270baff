use std::{net::TcpStream, path::Path, sync::Arc};

use nix::sys::signal::Signal;
use rustls::{ClientConnection, pki_types::ServerName};
use testkit::insecure_tls::client_config;

use crate::home::{Home, Server};

#[test]
fn certificates_reload_without_restart() {
    let home = Home::new();
    let first = write_certificate(&home);
    home.write("hearth.toml", "[tls]\ncertificate = \"chain.pem\"\nkey = \"key.pem\"\n");
    let server = home.start(&[]);
    assert_eq!(presented_certificate(&server), first);

    let second = write_certificate(&home);
    server.signal(Signal::SIGHUP);
    while presented_certificate(&server) != second {}

    // No signal is needed, because the files are polled every two seconds.
    let third = write_certificate(&home);
    while presented_certificate(&server) != third {}

    // An invalid key leaves the current certificate in place.
    home.write("key.pem", "nonsense");
    server.signal(Signal::SIGHUP);
    while !home.read("log").contains("certificate reload failed") {}
    assert_eq!(presented_certificate(&server), third);
    server.stop();
}

#[test]
fn reload_applies_pinned_properties_and_warns_about_other_changes() {
    let home = Home::new();
    home.write("hearth.toml", "");
    let server = home.start(&[]);
    home.write(
        "hearth.toml",
        "node_name = \"other\"\n[properties]\nregistration.enabled = true\n",
    );
    server.signal(Signal::SIGHUP);
    while !home.read("log").contains("take effect only after a restart") {}
    let rejected = home.hearth(&["property", "set", "registration.enabled", "false"]);
    rejected.failed(1, "pinned by hearth.toml:3");
    home.write("hearth.toml", "[log]\nformat = \"xml\"\n");
    server.signal(Signal::SIGHUP);
    while !home.read("log").contains("configuration reload failed: hearth.toml:2") {}
    server.stop();
}

/// Writes a new certificate and key, and returns the certificate in DER format.
fn write_certificate(home: &Home) -> Vec<u8> {
    let created = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    for (name, pem) in [
        ("chain.pem", created.cert.pem()),
        ("key.pem", created.signing_key.serialize_pem()),
    ] {
        replace(&home.path(name), &pem);
    }
    created.cert.der().to_vec()
}

/// Replaces a file atomically, as certificate renewal tools do.
fn replace(path: &Path, text: &str) {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, text).unwrap();
    std::fs::rename(temporary, path).unwrap();
}

/// Returns the certificate that the server presents on the direct TLS port.
fn presented_certificate(server: &Server<'_>) -> Vec<u8> {
    let name = ServerName::try_from("localhost").unwrap();
    let mut connection = ClientConnection::new(Arc::new(client_config()), name).unwrap();
    let mut socket = TcpStream::connect(server.address("c2s_tls")).unwrap();
    while connection.is_handshaking() {
        connection.complete_io(&mut socket).unwrap();
    }
    connection.peer_certificates().unwrap()[0].to_vec()
}

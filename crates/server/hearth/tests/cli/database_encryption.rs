use std::{
    io::{Read, Write},
    net::TcpListener,
    sync::Arc,
};

use rustls::{ServerConfig, ServerConnection, crypto::aws_lc_rs, pki_types::PrivatePkcs8KeyDer};

use crate::home::{Home, Outcome};

/// A fake PostgreSQL server that goes no further than the TLS handshake.
struct DatabaseServer {
    port: u16,
    certificate: String,
}

impl DatabaseServer {
    /// Starts a server with a self-signed certificate for `name`.
    fn start(name: &str) -> Self {
        let created = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(created.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![created.cert.der().clone()], key.into());
        let config = Arc::new(config.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                // Read the 8-byte SSLRequest (length and code) and accept it with `S`.
                if stream.read_exact(&mut [0; 8]).is_ok() && stream.write_all(b"S").is_ok() {
                    let mut connection = ServerConnection::new(Arc::clone(&config)).unwrap();
                    // Fails if the client rejects the certificate.
                    let _ = connection.complete_io(&mut stream);
                }
            }
        });
        Self {
            port,
            certificate: created.cert.pem(),
        }
    }

    fn list_accounts(&self, home: &Home, parameters: &str) -> Outcome {
        let url = format!("postgres://hearth:hunter2@127.0.0.1:{}/x?{parameters}", self.port);
        home.hearth_with(&["account", "list"], &[("HEARTH_DATABASE__URL", &url)], "")
    }
}

#[test]
#[ignore = "needs a database server"]
fn database_certificate_must_be_trusted() {
    let home = Home::new();
    let server = DatabaseServer::start("127.0.0.1");
    let rejected = server.list_accounts(&home, "sslmode=verify-full");
    rejected.failed(1, "the database server 127.0.0.1 presented an untrusted certificate");
    rejected.failed(1, "add &sslrootcert=");
    assert!(!rejected.err.contains("hunter2"), "{rejected:?}");

    let file = home.write("ca.pem", &server.certificate);
    let trusted = format!("sslmode=verify-full&sslrootcert={}", file.display());
    // The handshake now succeeds, so the error comes from the missing database.
    server
        .list_accounts(&home, &trusted)
        .failed(1, "the database is not available");
}

#[test]
#[ignore = "needs a database server"]
fn remote_address_from_environment_requires_trusted_certificate() {
    let server = DatabaseServer::start("localhost");
    let url = format!("postgres://hearth:hunter2@localhost:{}/x", server.port);
    // This is not a loopback address, but connections to it reach this machine.
    let environment = [("HEARTH_DATABASE__URL", url.as_str()), ("PGHOSTADDR", "0.0.0.0")];
    let rejected = Home::new().hearth_with(&["account", "list"], &environment, "");
    rejected.failed(1, "presented an untrusted certificate");
}

#[test]
#[ignore = "needs a database server"]
fn database_certificate_must_match_hostname() {
    let home = Home::new();
    let server = DatabaseServer::start("db.example");
    let file = home.write("ca.pem", &server.certificate);
    let trusted = format!("sslmode=verify-full&sslrootcert={}", file.display());
    let rejected = server.list_accounts(&home, &trusted);
    rejected.failed(1, "presented a certificate for a different hostname");
    rejected.failed(1, "add &sslmode=verify-ca to the end of the URL");
}

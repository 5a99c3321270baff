//! TLS policy for database connections.
//!
//! A database server on another machine must present a trusted certificate unless the URL sets a TLS mode. For local
//! connections, TLS is optional.

use std::net::IpAddr;
use std::path::Path;
use std::{env, io};

use i18n::text;
use sqlx::mysql::{MySqlConnectOptions, MySqlDatabaseError, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions as _, Executor as _, MySqlConnection, Row as _};

use crate::{DatabaseKind, StorageError};

/// Example URL parameters to suggest in error messages.
struct SuggestedParameters {
    no_encryption: &'static str,
    any_certificate: &'static str,
    any_hostname: &'static str,
    ca: &'static str,
}

const POSTGRES: SuggestedParameters = SuggestedParameters {
    no_encryption: "sslmode=disable",
    any_certificate: "sslmode=require",
    any_hostname: "sslmode=verify-ca",
    ca: "sslrootcert=/etc/hearth/database-ca.pem",
};
const MYSQL: SuggestedParameters = SuggestedParameters {
    no_encryption: "ssl-mode=DISABLED",
    any_certificate: "ssl-mode=REQUIRED",
    any_hostname: "ssl-mode=VERIFY_CA",
    ca: "ssl-ca=/etc/hearth/database-ca.pem",
};

/// Defaults to `verify-full` for a non-local PostgreSQL server, unless the URL sets a TLS mode.
///
/// The driver connects to `hostaddr` or `PGHOSTADDR` in preference to the host, so they decide whether it is local.
pub(crate) fn apply_postgres_defaults(url: &str, options: PgConnectOptions) -> PgConnectOptions {
    let address = parameter(url, "hostaddr");
    let host = without_brackets(address.unwrap_or(options.get_host())).to_owned();
    let is_redirected = address.is_none() && env::var("PGHOSTADDR").is_ok_and(|address| is_remote_address(&address));
    let is_socket = options.get_socket().is_some() || Path::new(&host).is_absolute();
    let is_local = is_socket || (is_local_host(&host) && !is_redirected);
    let options = options.host(&host);
    if is_local || has_tls_mode(url) {
        options
    } else {
        options.ssl_mode(PgSslMode::VerifyFull)
    }
}

/// Defaults to `VERIFY_IDENTITY` for a non-local MySQL or MariaDB server, unless the URL sets a TLS mode.
pub(crate) fn apply_mysql_defaults(url: &str, options: MySqlConnectOptions) -> MySqlConnectOptions {
    let host = without_brackets(options.get_host()).to_owned();
    let is_local = options.get_socket().is_some() || is_local_host(&host);
    let options = options.host(&host);
    if is_local || has_tls_mode(url) {
        options
    } else {
        options.ssl_mode(MySqlSslMode::VerifyIdentity)
    }
}

/// Returns options that read the certificate files again, so that a rotation takes effect without a restart.
///
/// COMPAT(sqlx, 0.9.1): clones of the options share a cached TLS configuration, until a TLS setting is assigned.
pub(crate) fn with_current_certificates(options: &PgConnectOptions) -> PgConnectOptions {
    options.clone().ssl_mode(options.get_ssl_mode())
}

/// Error for a MySQL login that only works while the server has the password cached. See `connect_mysql`.
#[derive(Debug, thiserror::Error)]
#[error("caching_sha2_password over a Unix socket requires TLS")]
struct SocketNeedsTls;

/// Connects to MySQL or MariaDB, rejecting a login that would fail after the database server restarts.
///
/// COMPAT(sqlx, 0.9): with `caching_sha2_password`, the client must send the full password whenever the server does not
/// have it cached, as after a restart. Without TLS the driver always encrypts that password with RSA, but on a Unix
/// socket MySQL expects it in clear text.
pub(crate) async fn connect_mysql(options: &MySqlConnectOptions) -> Result<MySqlConnection, sqlx::Error> {
    // Reread the certificate files. See `with_current_certificates`.
    let options = options.clone().ssl_mode(options.get_ssl_mode());
    let mut connection = options.connect().await?;
    if options.get_socket().is_some() && needs_password_cache(&mut connection).await? {
        return Err(sqlx::Error::Configuration(Box::new(SocketNeedsTls)));
    }
    Ok(connection)
}

/// Returns whether this connection uses `caching_sha2_password` without TLS.
async fn needs_password_cache(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let user = match connection.fetch_one("SHOW CREATE USER CURRENT_USER()").await {
        Ok(user) => user,
        // Proxies and old servers do not support this statement.
        Err(sqlx::Error::Database(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    let definition: Vec<u8> = user.try_get_unchecked(0)?;
    if !String::from_utf8_lossy(&definition).contains("'caching_sha2_password' AS ") {
        return Ok(false);
    }

    let status = connection.fetch_one("SHOW SESSION STATUS LIKE 'Ssl_cipher'").await?;
    let cipher: String = status.try_get_unchecked(1)?;
    Ok(cipher.is_empty())
}

/// Strips the brackets that enclose an IPv6 address in a URL.
fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Returns whether connections to `host` stay on this machine and so cannot be intercepted. An absolute path names a
/// Unix socket directory.
fn is_local_host(host: &str) -> bool {
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_loopback || host.eq_ignore_ascii_case("localhost") || Path::new(host).is_absolute()
}

fn is_remote_address(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback())
}

fn has_tls_mode(url: &str) -> bool {
    parameter(url, "sslmode").or(parameter(url, "ssl-mode")).is_some()
}

/// Returns the last value of a query parameter, which is the one that the drivers use.
fn parameter<'a>(url: &'a str, name: &str) -> Option<&'a str> {
    let (_, parameters) = url.split_once('?')?;
    let mut parameters = parameters.rsplit('&');
    parameters.find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix('='))
}

/// Converts an error from the initial connection attempt. For TLS problems, the message suggests a URL parameter that
/// fixes them.
pub(crate) fn explain_connect_error(url: &str, host: &str, error: sqlx::Error) -> StorageError {
    let parameters = match DatabaseKind::from_url(url) {
        Some(DatabaseKind::Mysql) => MYSQL,
        _ => POSTGRES,
    };
    let separator = if url.contains('?') { '&' } else { '?' };
    let url_suffix = |parameter: &str| format!("{separator}{parameter}");
    let socket_advice = text!(
        "MySQL's caching_sha2_password requires TLS on a Unix socket. Enable TLS, or remove the socket parameter from \
         the URL and connect to 127.0.0.1"
    );
    let message = match &error {
        sqlx::Error::Configuration(why) if why.is::<SocketNeedsTls>() => socket_advice,
        sqlx::Error::Database(why) if url.contains("socket=") && is_access_denied(&error) => text!(
            "{why}. If the password is correct: {socket_advice}",
            why = why.message()
        ),
        sqlx::Error::Tls(why) if why.to_string().contains("does not support TLS") => text!(
            "the database server {host} does not support TLS, so passwords and messages could be intercepted. \
             Enable TLS on the database server or, if the network is trusted, add {parameter} to the end of the URL",
            parameter = url_suffix(parameters.no_encryption)
        ),
        sqlx::Error::Tls(why) => text!(
            "failed to establish TLS with the database: {why}",
            why = why.to_string()
        ),
        sqlx::Error::Io(why) if why.kind() == io::ErrorKind::InvalidData && is_hostname_mismatch(why) => text!(
            "the database server {host} presented a certificate for a different hostname ({why}): use that \
             hostname in the URL, or add {parameter} to the end of the URL",
            parameter = url_suffix(parameters.any_hostname)
        ),
        sqlx::Error::Io(why) if why.kind() == io::ErrorKind::InvalidData => text!(
            "the database server {host} presented an untrusted certificate ({why}): add {authority} to the end of \
             the URL, using the path of its CA certificate, or skip certificate verification with {any}",
            authority = url_suffix(parameters.ca),
            any = url_suffix(parameters.any_certificate)
        ),
        _ => return error.into(),
    };
    StorageError::Encryption(message)
}

fn is_access_denied(error: &sqlx::Error) -> bool {
    let error = error
        .as_database_error()
        .and_then(|error| error.try_downcast_ref::<MySqlDatabaseError>());
    error.is_some_and(|error| error.number() == 1045)
}

/// Returns whether certificate verification failed because of a hostname mismatch.
fn is_hostname_mismatch(error: &io::Error) -> bool {
    let message = error.to_string();
    message.contains("not valid for name") || message.contains("NotValidForName")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::{ErrorKind, Read, Write};
    use std::net::TcpListener;

    use crate::db::Endpoint;
    use crate::options::Target;
    use crate::{Options, Storage};

    fn last_endpoint(url: &str) -> Endpoint {
        let Target::Servers(mut endpoints) = url.parse().unwrap() else {
            panic!("{url} is a file")
        };
        endpoints.pop().unwrap()
    }

    fn mode(url: &str) -> String {
        match last_endpoint(url) {
            Endpoint::Postgres { options, .. } => format!("{:?}", options.get_ssl_mode()),
            Endpoint::Mysql(options) => format!("{:?}", options.get_ssl_mode()),
        }
    }

    #[test]
    fn only_non_local_database_requires_trusted_certificate() {
        for (url, expected) in [
            ("postgres://h:p@db.example/x", "VerifyFull"),
            ("postgres://h:p@192.0.2.7:6432/x?application_name=a", "VerifyFull"),
            ("postgres://h@localhost,db.example/x", "VerifyFull"),
            ("postgres://h@[2001:db8::7]/x", "VerifyFull"),
            ("postgres://h@localhost/x?host=db.example", "VerifyFull"),
            ("postgres://h@localhost/x?hostaddr=192.0.2.7", "VerifyFull"),
            (
                "postgres://h@localhost/x?hostaddr=::1&hostaddr=2001:db8::7",
                "VerifyFull",
            ),
            ("postgres:///x?hostaddr=192.0.2.7", "VerifyFull"),
            ("postgres://h@db.example/x?sslrootcert=/ca.pem", "VerifyFull"),
            ("postgres://h@db.example/x?sslmode=disable", "Disable"),
            ("postgres://h@db.example/x?a=b&ssl-mode=require", "Require"),
            ("mysql://h@db.example/x", "VerifyIdentity"),
            ("mariadb://h@db.example/x?ssl-ca=/ca.pem", "VerifyIdentity"),
            ("mysql://h@db.example/x?ssl-mode=DISABLED", "Disabled"),
            ("mysql://h@127.0.0.1/x", "Preferred"),
            ("mysql://h@localhost/x", "Preferred"),
            ("mysql://h@db.example/x?socket=/run/x.sock", "Preferred"),
        ] {
            assert_eq!(mode(url), expected, "{url}");
        }
        // PostgreSQL's default mode depends on the environment.
        let local = mode("postgres://h@localhost/x");
        for url in [
            "postgres://h@127.0.0.1/x",
            "postgres://h@[::1]/x",
            "postgres://h@db.example/x?hostaddr=127.0.0.1",
            "postgres://h@localhost/x?host=/run/postgresql",
            "postgres://%2Frun%2Fpostgresql/x",
        ] {
            assert_eq!(mode(url), local, "{url}");
        }
    }

    /// Starts a server that agrees to TLS and then hangs up, and returns its port.
    fn start_server_that_hangs_up(scheme: &'static str) -> u16 {
        // A MySQL handshake packet (protocol version 10) with the flags for TLS and protocol 4.1.
        const MYSQL_GREETING: &[u8] =
            b"\x33\0\0\0\x0a8.0.0\0\0\0\0\0saltsalt\0\x01\x8a\x2d\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0saltsaltsalt\0";
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                if scheme == "mysql" {
                    let _ = stream.write_all(MYSQL_GREETING);
                    let _ = stream.read_exact(&mut [0; 36]);
                } else {
                    let _ = stream.read_exact(&mut [0; 8]);
                    let _ = stream.write_all(b"S");
                }
            }
        });
        port
    }

    #[tokio::test]
    async fn each_connection_reads_ca_file() {
        for (scheme, parameters) in [
            ("postgres", "sslmode=verify-full&sslrootcert"),
            ("mysql", "ssl-mode=VERIFY_IDENTITY&ssl-ca"),
        ] {
            let ca = tempfile::NamedTempFile::new().unwrap();
            let port = start_server_that_hangs_up(scheme);
            let url = format!("{scheme}://h@127.0.0.1:{port}/x?{parameters}={}", ca.path().display());
            let endpoint = last_endpoint(&url);
            let misses_file = async || match endpoint.open(0).await {
                Err(sqlx::Error::Io(error)) => error.kind() == ErrorKind::NotFound,
                Err(error) => panic!("{scheme}: {error}"),
                Ok(_) => panic!("{scheme}: connected"),
            };

            assert!(!misses_file().await, "{scheme}");
            ca.close().unwrap();
            assert!(misses_file().await, "{scheme}");
        }
    }

    #[tokio::test]
    async fn database_without_tls_is_rejected_with_url_hint() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                // Read the SSLRequest (length and code), then reply `N` to decline TLS.
                let _ = stream.read_exact(&mut [0; 8]);
                let _ = stream.write_all(b"N");
            }
        });
        let url = format!("postgres://hearth:secret@127.0.0.1:{port}/x?sslmode=verify-full");
        let rejected = Storage::inspect(&Options::new(url)).await.unwrap_err();
        let text = rejected.to_string();
        assert!(!rejected.is_transient(), "{text}");
        assert!(text.contains("add &sslmode=disable to the end of the URL"), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }
}

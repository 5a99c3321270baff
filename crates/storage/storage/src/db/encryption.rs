//! Encryption of the connections to database servers. A server on another machine must have a trusted certificate,
//! unless the URL says otherwise. On this machine, encryption is optional.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use i18n::text;
use sqlx::mysql::{MySqlConnectOptions, MySqlDatabaseError, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions as _, Executor as _, MySqlConnection, Row as _};

use crate::{DatabaseKind, StorageError};

/// URL parameters with an example value, for error messages.
struct Parameters {
    no_encryption: &'static str,
    any_certificate: &'static str,
    any_name: &'static str,
    authority: &'static str,
}

const POSTGRES: Parameters = Parameters {
    no_encryption: "sslmode=disable",
    any_certificate: "sslmode=require",
    any_name: "sslmode=verify-ca",
    authority: "sslrootcert=/etc/hearth/database-ca.pem",
};
const MYSQL: Parameters = Parameters {
    no_encryption: "ssl-mode=DISABLED",
    any_certificate: "ssl-mode=REQUIRED",
    any_name: "ssl-mode=VERIFY_CA",
    authority: "ssl-ca=/etc/hearth/database-ca.pem",
};

/// Requires a trusted certificate of a PostgreSQL server on another machine, unless the URL has another mode.
pub(crate) fn postgres(url: &str, options: PgConnectOptions) -> PgConnectOptions {
    let host = without_brackets(options.get_host()).to_owned();
    let is_local = options.get_socket().is_some() || is_this_machine(&host);
    let options = options.host(&host);
    if is_local || has_mode(url) {
        options
    } else {
        options.ssl_mode(PgSslMode::VerifyFull)
    }
}

/// Requires a trusted certificate of a MySQL or MariaDB server on another machine, unless the URL has another mode.
pub(crate) fn mysql(url: &str, options: MySqlConnectOptions) -> MySqlConnectOptions {
    let host = without_brackets(options.get_host()).to_owned();
    let is_local = options.get_socket().is_some() || is_this_machine(&host);
    let options = options.host(&host);
    if is_local || has_mode(url) {
        options
    } else {
        options.ssl_mode(MySqlSslMode::VerifyIdentity)
    }
}

/// A MySQL login that works only until the server's password cache is emptied.
#[derive(Debug, thiserror::Error)]
#[error("caching_sha2_password over a Unix socket requires TLS")]
struct SocketNeedsTls;

/// Connects to MySQL or MariaDB, unless the same login would fail after a restart of the server.
///
/// COMPAT(sqlx, 0.9): without TLS the driver always encrypts the password with RSA, but on a Unix socket MySQL expects
/// it in clear text.
pub(crate) async fn connect_mysql(options: &MySqlConnectOptions) -> Result<MySqlConnection, sqlx::Error> {
    let mut connection = options.connect().await?;
    if options.get_socket().is_some() && needs_password_cache(&mut connection).await? {
        return Err(sqlx::Error::Configuration(Box::new(SocketNeedsTls)));
    }
    Ok(connection)
}

async fn needs_password_cache(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let user = match connection.fetch_one("SHOW CREATE USER CURRENT_USER()").await {
        Ok(user) => user,
        // Proxies and old servers do not know this statement.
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

/// An IPv6 address has brackets in a URL only.
fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Returns whether nobody else can read the connection. A path is the directory of a Unix socket.
fn is_this_machine(host: &str) -> bool {
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_loopback || host.eq_ignore_ascii_case("localhost") || Path::new(host).is_absolute()
}

fn has_mode(url: &str) -> bool {
    let parameters = url.split_once('?').map_or("", |(_, parameters)| parameters);
    let mut names = parameters
        .split('&')
        .filter_map(|parameter| parameter.split('=').next());
    names.any(|name| ["sslmode", "ssl-mode"].contains(&name))
}

/// Explains why the first connection to a database server failed. If the reason is the encryption, the message says
/// what to write into the URL.
pub(crate) fn explain(url: &str, host: &str, error: sqlx::Error) -> StorageError {
    let parameters = match DatabaseKind::of(url) {
        Some(DatabaseKind::Mysql) => MYSQL,
        _ => POSTGRES,
    };
    let separator = if url.contains('?') { '&' } else { '?' };
    let added = |parameter: &str| format!("{separator}{parameter}");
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
            "the database server {host} does not offer encryption (TLS), so others could read passwords and messages \
             in transit. Turn on TLS on the database server. If nobody can read that network, you can add \
             {parameter} to the end of the URL instead",
            parameter = added(parameters.no_encryption)
        ),
        sqlx::Error::Tls(why) => text!(
            "the connection to the database cannot be encrypted: {why}",
            why = why.to_string()
        ),
        sqlx::Error::Io(why) if why.kind() == io::ErrorKind::InvalidData && is_about_name(why) => text!(
            "the certificate of the database server {host} is for another name ({why}): use that name in the URL, or \
             add {parameter} to its end",
            parameter = added(parameters.any_name)
        ),
        sqlx::Error::Io(why) if why.kind() == io::ErrorKind::InvalidData => text!(
            "the certificate of the database server {host} is not trusted ({why}): add {authority} to the end of the \
             URL, with the file of its certificate authority; or accept every certificate with {any}",
            authority = added(parameters.authority),
            any = added(parameters.any_certificate)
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

/// Returns whether a certificate was refused because of the name in it.
fn is_about_name(error: &io::Error) -> bool {
    let message = error.to_string();
    message.contains("not valid for name") || message.contains("NotValidForName")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use crate::db::Endpoint;
    use crate::options::Target;
    use crate::{Options, Storage};

    fn mode(url: &str) -> String {
        let Target::Servers(endpoints) = url.parse().unwrap() else {
            panic!("{url} is a file")
        };
        match endpoints.last().unwrap() {
            Endpoint::Postgres { options, .. } => format!("{:?}", options.get_ssl_mode()),
            Endpoint::Mysql(options) => format!("{:?}", options.get_ssl_mode()),
        }
    }

    #[test]
    fn only_a_server_on_another_machine_needs_a_trusted_certificate() {
        for (url, expected) in [
            ("postgres://h:p@db.example/x", "VerifyFull"),
            ("postgres://h:p@192.0.2.7:6432/x?application_name=a", "VerifyFull"),
            ("postgres://h@localhost,db.example/x", "VerifyFull"),
            ("postgres://h@[2001:db8::7]/x", "VerifyFull"),
            ("postgres://h@localhost/x?host=db.example", "VerifyFull"),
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
        // PostgreSQL's default is in the environment.
        let local = mode("postgres://h@localhost/x");
        for url in [
            "postgres://h@127.0.0.1/x",
            "postgres://h@[::1]/x",
            "postgres://h@localhost/x?host=/run/postgresql",
            "postgres://%2Frun%2Fpostgresql/x",
        ] {
            assert_eq!(mode(url), local, "{url}");
        }
    }

    #[tokio::test]
    async fn a_server_without_encryption_is_refused_with_the_words_for_the_url() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            while let Ok((mut stream, _)) = listener.accept() {
                // SSLRequest: length and code. The answer N means no.
                let _ = stream.read_exact(&mut [0; 8]);
                let _ = stream.write_all(b"N");
            }
        });
        let url = format!("postgres://hearth:secret@127.0.0.1:{port}/x?sslmode=verify-full");
        let refused = Storage::inspect(&Options::new(url)).await.unwrap_err();
        let text = refused.to_string();
        assert!(!refused.is_transient(), "{text}");
        assert!(text.contains("add &sslmode=disable to the end of the URL"), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }
}

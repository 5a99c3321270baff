//! Converts the JDBC URLs in Openfire's configuration to the database URLs that Hearth uses.

use i18n::{Text, text};
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// Converts a JDBC URL such as `jdbc:mysql://db/openfire?user=a` to a Hearth database URL and a separate password.
///
/// `user` and `password` apply if the URL has no credentials, and may be empty.
pub(crate) fn to_url(jdbc: &str, user: &str, password: &str) -> Result<(String, String), Text> {
    let unsupported = || {
        let address = redact(jdbc);
        text!("{address} is not a PostgreSQL or MySQL database: move the data to one of these first")
    };
    let (kind, rest) = jdbc
        .trim()
        .strip_prefix("jdbc:")
        .and_then(|tail| tail.split_once(':'))
        .ok_or_else(unsupported)?;
    let scheme = match kind {
        "postgresql" => "postgres",
        "mysql" | "mariadb" => "mysql",
        _ => return Err(unsupported()),
    };
    let malformed = || {
        let address = redact(jdbc);
        text!("cannot read the hosts in {address}: list them as HOST:PORT, separated by commas")
    };
    let rest = rest.replace("&amp;", "&");
    let location = Location::parse(&rest).ok_or_else(malformed)?;
    // `Url` supports only one host, so the list is inserted at the end.
    let single_host = format!("{scheme}://{}localhost{}", location.credentials, location.path);
    let mut url = Url::parse(&single_host).map_err(|_| malformed())?;

    let pairs = url
        .query()
        .unwrap_or_default()
        .split('&')
        .filter_map(|pair| pair.split_once('='));
    let pairs: Vec<_> = pairs
        .map(|(name, value)| {
            (
                name.to_lowercase(),
                percent_decode_str(value).decode_utf8_lossy().into_owned(),
            )
        })
        .collect();
    let parameter = |name: &str| {
        pairs
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    };

    url.set_query(None);
    match scheme {
        "postgres" => url
            .query_pairs_mut()
            .append_pair("sslmode", postgres_ssl_mode(parameter))
            .extend_pairs(parameter("sslrootcert").map(|file| ("sslrootcert", file)))
            .finish(),
        _ => url
            .query_pairs_mut()
            .append_pair("ssl-mode", &mysql_ssl_mode(parameter))
            .finish(),
    };
    url.set_username(parameter("user").unwrap_or(user))
        .map_err(|()| malformed())?;
    let hosts = location.hosts.join(",");
    let url = [&url[..Position::BeforeHost], &hosts, &url[Position::BeforePath..]].concat();
    Ok((url, parameter("password").unwrap_or(password).to_owned()))
}

/// The part of a JDBC URL that follows the driver's name.
struct Location<'a> {
    /// `user:password@`, or empty.
    credentials: &'a str,
    /// The servers in the order to try them, each as `host` or `host:port`.
    hosts: Vec<String>,
    /// The database name with its leading slash, and the parameters.
    path: String,
}

impl<'a> Location<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        // MySQL and MariaDB may name a failover mode first, as in `jdbc:mysql:loadbalance://`. Hearth always tries the
        // hosts in order.
        let is_mode = |mode: &str| {
            mode.bytes()
                .all(|byte| byte.is_ascii_alphabetic() || b"-:".contains(&byte))
        };
        let Some((_, rest)) = text.split_once("//").filter(|(mode, _)| is_mode(mode)) else {
            // PostgreSQL's driver accepts a database name without a hostname.
            return Some(Self {
                credentials: "",
                hosts: vec!["localhost".to_owned()],
                path: format!("/{text}"),
            });
        };

        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (credentials, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        Some(Self {
            credentials,
            hosts: split_hosts(hosts).map(parse_host).collect::<Option<_>>()?,
            path: path.to_owned(),
        })
    }
}

/// Splits a host list at the commas that are outside parentheses.
fn split_hosts(list: &str) -> impl Iterator<Item = &str> {
    let mut is_in_parentheses = false;
    list.split(move |character| {
        match character {
            '(' => is_in_parentheses = true,
            ')' => is_in_parentheses = false,
            _ => {}
        }
        character == ',' && !is_in_parentheses
    })
}

/// Converts `db:3306`, `address=(host=db)(port=3306)` or `(host=db,port=3306)` to the first of these forms.
fn parse_host(entry: &str) -> Option<String> {
    let entry = entry.trim();
    let entry = entry.strip_prefix("address=").unwrap_or(entry);
    let address = if entry.starts_with('(') {
        parse_host_properties(entry)?
    } else if entry.is_empty() || entry.starts_with(':') {
        format!("localhost{entry}")
    } else {
        entry.to_owned()
    };
    Url::parse(&format!("database://{address}")).is_ok().then_some(address)
}

fn parse_host_properties(entry: &str) -> Option<String> {
    let mut host = "localhost";
    let mut port = String::new();
    for pair in entry.split(['(', ')', ',']).filter(|pair| !pair.trim().is_empty()) {
        let (name, value) = pair.split_once('=')?;
        match name.trim().to_lowercase().as_str() {
            "host" => host = value.trim().trim_matches(['[', ']']),
            "port" => port = format!(":{}", value.trim()),
            "type" | "protocol" => {}
            // Ignoring a per-host setting such as `sslMode` could turn TLS off.
            _ => return None,
        }
    }
    if host.contains(':') {
        return Some(format!("[{host}]{port}"));
    }
    Some(format!("{host}{port}"))
}

/// Derives the PostgreSQL `sslmode` from the JDBC parameters. As in the JDBC driver, TLS is optional by default.
fn postgres_ssl_mode<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    let skips_verification = parameter("sslfactory").is_some_and(|class| class.ends_with("NonValidatingFactory"));
    match (parameter("sslmode"), is_true(parameter("ssl"))) {
        (Some(mode), _) => mode,
        (None, true) if skips_verification => "require",
        (None, true) => "verify-full",
        (None, false) => "prefer",
    }
}

/// Derives the MySQL `ssl-mode` from the JDBC parameters. The MySQL and MariaDB drivers use different names for the
/// modes.
fn mysql_ssl_mode<'a>(parameter: impl Fn(&str) -> Option<&'a str>) -> String {
    let mode = parameter("sslmode").map(str::to_lowercase);
    let mode = match mode.as_deref() {
        Some("disable") => "disabled",
        Some("trust") => "required",
        Some("verify-ca") => "verify_ca",
        Some("verify-full") => "verify_identity",
        Some(other) => other,
        None if is_true(parameter("verifyservercertificate")) => "verify_ca",
        None if is_true(parameter("usessl")) || is_true(parameter("requiressl")) => "required",
        None => "preferred",
    };
    mode.to_owned()
}

fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Strips the username, password and parameters from a database URL. Input that is not a URL is returned unchanged.
pub(crate) fn redact(url: &str) -> String {
    match url.split_once("://") {
        Some((scheme, rest)) => {
            // Cut off any password parameter first, because it may contain an `@`.
            let rest = before_password(rest);
            // In a JDBC URL, the `user` parameter may contain one too.
            let rest = if scheme.starts_with("jdbc:") {
                rest.split(['?', ';']).next().unwrap_or_default()
            } else {
                rest
            };
            let location = rest.rsplit_once('@').map_or(rest, |(_, location)| location);
            format!("{scheme}://{}", location.split(['?', ';']).next().unwrap_or_default())
        }
        None if url.starts_with("jdbc:") => url.split(':').take(2).collect::<Vec<_>>().join(":"),
        None => url.to_owned(),
    }
}

/// Returns the text before the first `password=`. MySQL's host properties ignore case and spaces.
fn before_password(text: &str) -> &str {
    const KEY: &str = "password";
    let lowercase = text.to_ascii_lowercase();
    let start = lowercase
        .match_indices(KEY)
        .map(|(start, _)| start)
        .find(|start| text[start + KEY.len()..].trim_start().starts_with('='));
    &text[..start.unwrap_or(text.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_jdbc_urls() {
        for (jdbc, expected) in [
            (
                "jdbc:postgresql://db:5433/of",
                Some(("postgres://of@db:5433/of?sslmode=prefer", "pw")),
            ),
            (
                "jdbc:postgresql:of?sslmode=require",
                Some(("postgres://of@localhost/of?sslmode=require", "pw")),
            ),
            (
                "jdbc:mysql://db/x?user=root&amp;password=a@1&useUnicode=true",
                Some(("mysql://root@db/x?ssl-mode=preferred", "a@1")),
            ),
            ("jdbc:oracle:thin:scott/tiger@db:1521:x", None),
        ] {
            let converted = to_url(jdbc, "of", "pw");
            assert_eq!(
                converted
                    .as_ref()
                    .ok()
                    .map(|(url, password)| (url.as_str(), password.as_str())),
                expected
            );
            assert!(!redact(jdbc).contains("tiger") && !redact(jdbc).contains("a@1"));
        }
        assert_eq!(redact("mysql://of:p@ss@db/x?a=b"), "mysql://db/x");
        assert_eq!(redact("postgres://db/x?password=p@ss"), "postgres://db/x");
    }

    #[test]
    fn every_host_of_a_failover_url_is_kept() {
        let modes = ["", "loadbalance:", "replication:", "sequential:", "load-balance-read:"];
        for (list, expected) in [
            ("one:3306,two:3307", Some("one:3306,two:3307")),
            ("one, two", Some("one,two")),
            ("[::1]:3306,[::2]", Some("[::1]:3306,[::2]")),
            (":3307", Some("localhost:3307")),
            (
                "address=(host=one)(port=1)(type=primary),address=(host=::2)",
                Some("one:1,[::2]"),
            ),
            ("(host=one,port=1),(port=2,host=two)", Some("one:1,two:2")),
            ("(host=one,sslMode=REQUIRED),two", None),
            ("one:port,two", None),
        ] {
            for (driver, mode) in ["mysql", "mariadb"]
                .into_iter()
                .flat_map(|driver| modes.map(|mode| (driver, mode)))
            {
                let jdbc = format!("jdbc:{driver}:{mode}//{list}/db?useSSL=true");
                let url = to_url(&jdbc, "of", "").ok().map(|(url, _)| url);
                let expected = expected.map(|hosts| format!("mysql://of@{hosts}/db?ssl-mode=required"));
                assert_eq!(url, expected, "{jdbc}");
                assert!(
                    url.is_none_or(|url| storage::ForeignDatabase::new(&url, "").is_ok()),
                    "{jdbc}"
                );
            }
        }

        let converted = to_url(
            "jdbc:postgresql://one:5432,two:5433/of?targetServerType=primary",
            "of",
            "",
        );
        let url = converted.ok().map(|(url, _)| url);
        assert_eq!(
            url.as_deref(),
            Some("postgres://of@one:5432,two:5433/of?sslmode=prefer")
        );
    }

    #[test]
    fn redaction_hides_credentials_in_every_position() {
        for url in [
            "jdbc:mysql://of:secret@one,two/db",
            "jdbc:mysql:replication://(host=one,password=secret),two/db",
            "jdbc:mysql://address=(host=one)(Password = secret),two/db",
            "jdbc:mysql://one,two/db?user=of@example.org&password=secret",
        ] {
            let redacted = redact(url);
            assert!(redacted.contains("one") && !redacted.contains("secret"), "{redacted}");
        }
    }

    #[test]
    fn tls_requirements_are_preserved() {
        for (kind, parameters, expected) in [
            ("postgresql", "ssl=true", "sslmode=verify-full"),
            (
                "postgresql",
                "ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory",
                "sslmode=require",
            ),
            (
                "postgresql",
                "ssl=true&sslmode=verify-ca&sslrootcert=ca.pem",
                "sslmode=verify-ca&sslrootcert=ca.pem",
            ),
            ("mysql", "useSSL=false", "ssl-mode=preferred"),
            ("mysql", "useSSL=true", "ssl-mode=required"),
            (
                "mysql",
                "requireSSL=true&verifyServerCertificate=true",
                "ssl-mode=verify_ca",
            ),
            ("mysql", "sslMode=VERIFY_IDENTITY", "ssl-mode=verify_identity"),
            ("mariadb", "sslMode=verify-full", "ssl-mode=verify_identity"),
        ] {
            let converted = to_url(&format!("jdbc:{kind}://db/x?{parameters}"), "of", "").ok();
            let query = converted.as_ref().and_then(|(url, _)| Some(url.split_once('?')?.1));
            assert_eq!(query, Some(expected), "{parameters}");
        }
    }
}

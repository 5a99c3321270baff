//! Converts the JDBC URLs in Openfire's configuration to the database URLs that Hearth uses.

use i18n::{Text, text};
use percent_encoding::percent_decode_str;
use url::Url;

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
    // PostgreSQL's driver accepts a database name without a hostname.
    let rest = if rest.starts_with("//") {
        rest.to_owned()
    } else {
        format!("//localhost/{rest}")
    };
    let mut url = Url::parse(&format!("{scheme}:{}", rest.replace("&amp;", "&"))).map_err(|_| unsupported())?;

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
        .map_err(|()| unsupported())?;
    Ok((url.into(), parameter("password").unwrap_or(password).to_owned()))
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
            let rest = rest.split("password=").next().unwrap_or_default();
            let has_user = !scheme.starts_with("jdbc:");
            let location = match rest.rsplit_once('@') {
                Some((_, location)) if has_user => location,
                _ => rest,
            };
            format!("{scheme}://{}", location.split(['?', ';']).next().unwrap_or_default())
        }
        None if url.starts_with("jdbc:") => url.split(':').take(2).collect::<Vec<_>>().join(":"),
        None => url.to_owned(),
    }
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

//! Addresses of databases as Java writes them.

use percent_encoding::percent_decode_str;
use text::{Text, text};
use url::Url;

/// Converts an address such as `jdbc:mysql://db/openfire?user=a`. Returns the URL for this server, and the password.
/// `user` and `password` may be empty.
pub(crate) fn to_url(jdbc: &str, user: &str, password: &str) -> Result<(String, String), Text> {
    let unknown = || {
        let address = without_secrets(jdbc);
        text!("{address} is no database of PostgreSQL or MySQL: move the data to one of them first")
    };
    let (kind, rest) = jdbc
        .trim()
        .strip_prefix("jdbc:")
        .and_then(|it| it.split_once(':'))
        .ok_or_else(unknown)?;
    let (scheme, mode, preferred) = match kind {
        "postgresql" => ("postgres", "sslmode", "prefer"),
        "mysql" | "mariadb" => ("mysql", "ssl-mode", "preferred"),
        _ => return Err(unknown()),
    };
    // PostgreSQL allows the name of the database alone.
    let rest = if rest.starts_with("//") {
        rest.to_owned()
    } else {
        format!("//localhost/{rest}")
    };
    let mut url = Url::parse(&format!("{scheme}:{}", rest.replace("&amp;", "&"))).map_err(|_| unknown())?;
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
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    };
    // As in Java, encryption is optional unless the address demands it.
    url.set_query(Some(&format!(
        "{mode}={}",
        parameter("sslmode").unwrap_or(preferred).to_lowercase()
    )));
    url.set_username(parameter("user").unwrap_or(user))
        .map_err(|()| unknown())?;
    Ok((url.into(), parameter("password").unwrap_or(password).to_owned()))
}

/// An address without its user, its password and its parameters. Any other text stays as it is.
pub(crate) fn without_secrets(address: &str) -> String {
    match address.split_once("://") {
        Some((scheme, rest)) => {
            let has_user = !scheme.starts_with("jdbc:");
            let place = rest
                .rsplit_once('@')
                .filter(|_| has_user)
                .map_or(rest, |(_, place)| place);
            format!("{scheme}://{}", place.split(['?', ';']).next().unwrap_or_default())
        }
        None if address.starts_with("jdbc:") => address.split(':').take(2).collect::<Vec<_>>().join(":"),
        None => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_converted() {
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
            let found = to_url(jdbc, "of", "pw");
            assert_eq!(
                found
                    .as_ref()
                    .ok()
                    .map(|(url, password)| (url.as_str(), password.as_str())),
                expected
            );
            assert!(!without_secrets(jdbc).contains("tiger") && !without_secrets(jdbc).contains("a@1"));
        }
        assert_eq!(without_secrets("mysql://of:p@ss@db/x?a=b"), "mysql://db/x");
    }
}

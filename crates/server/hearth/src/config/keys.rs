//! Table of all configuration keys. The parsers for file, environment and flags, their errors, `hearth config sample`
//! and `hearth config show` use it.

use std::net::SocketAddr;

use base::settings::{Check, Kind};
use cluster::discovery::HostPorts;
use i18n::StaticText;
use protocol::Jid;

use super::{Config, Ports};
use crate::config::field::Setting;

/// A configuration key.
pub(super) struct Key {
    /// Name, description, range and field.
    pub(super) setting: Setting,
    /// Alternative key for a single value instead of a list.
    pub(super) singular: Option<&'static str>,
    /// Value for the sample file if the key has no default.
    pub(super) example: Option<&'static str>,
    /// Masks the secret in a value before it is printed; `None` if the value contains no secret.
    mask: Option<fn(&str) -> String>,
}

impl Key {
    /// Returns whether the value may contain a secret. Such a key has no flag, because every user of the machine can
    /// read the flags of a process.
    pub(super) fn is_secret(&self) -> bool {
        self.mask.is_some()
    }

    /// The value as it may be printed.
    pub(super) fn masked(&self, value: &str) -> String {
        self.mask.map_or_else(|| value.to_owned(), |mask| mask(value))
    }
}

/// Every key, in the order of the sample file.
pub(super) static KEYS: &[Key] = &[
    Key {
        singular: Some("domain"),
        ..key(
            "domains",
            "The XMPP domains of this server: the part after the @ in the users' addresses. For a single domain, \
             write domain = \"…\". The first start copies them to the database; after that, change them with hearth \
             host.",
            Kind::List(DOMAINS),
            |config| &mut config.domains,
        )
    },
    key(
        "data_dir",
        "Directory for the server's files: the embedded database, generated certificates, the control socket.",
        Kind::Text(FILE),
        |config| &mut config.data_dir,
    ),
    Key {
        example: Some("\"chat1\""),
        ..key(
            "node_name",
            "The name of this server in a cluster. Default: the host name.",
            Kind::Text(NAME),
            |config| &mut config.node_name,
        )
    },
    Key {
        // Empty on purpose: a key in a public sample would not be secret.
        example: Some("\"\""),
        mask: Some(mask_all),
        ..key(
            "secret_key",
            "The key that encrypts the secrets in the database: 64 hexadecimal digits, as openssl rand -hex 32 prints \
             them. It must be the same on every server that shares the database. Default: the key in the file \
             secret_key_file.",
            Kind::Text(SECRET_KEY),
            |config| &mut config.secret.key,
        )
    },
    Key {
        example: Some("\"/etc/hearth/secret.key\""),
        ..key(
            "secret_key_file",
            "The file with the key that encrypts the secrets in the database. Default: secret.key in the data \
             directory, created when it is first needed.",
            Kind::Text(FILE_OR_NONE),
            |config| &mut config.secret.file,
        )
    },
    key(
        "first_admin.name",
        "Name of the first administrator's account, at the first domain. Used only with first_admin.password.",
        Kind::Text(NAME),
        |config| &mut config.first_admin.name,
    ),
    Key {
        mask: Some(mask_all),
        ..key(
            "first_admin.password",
            "Password of the first administrator. A server that starts without any administrator creates this one, so \
             that no setup in a browser is needed. Later starts ignore it, and never change a password.",
            Kind::Text(SECRET),
            |config| &mut config.first_admin.password,
        )
    },
    Key {
        example: Some("\"sqlite:data/hearth.db\""),
        mask: Some(mask_url),
        ..key(
            "database.url",
            "The database: sqlite:<file>, postgres://<user>:<password>@<host>/<database> or mysql://…. A server on \
             another machine needs a certificate of a known authority, or of the one in ?sslrootcert=<file> \
             (MySQL: ?ssl-ca=<file>); ?sslmode=disable (?ssl-mode=DISABLED) turns encryption off. \
             Of several hosts with commas between them, the one that accepts writes is used. \
             Default: SQLite, in the file hearth.db of the data directory.",
            Kind::Text(DATABASE),
            |config| &mut config.database.url,
        )
    },
    key(
        "database.max_connections",
        "Maximum number of all connections of this server to PostgreSQL or MySQL. SQLite has a fixed number.",
        Kind::Int { min: 5, max: 1000 },
        |config| &mut config.database.max_connections,
    ),
    key(
        "database.wait_secs",
        "Time that a starting server waits for PostgreSQL or MySQL to answer. After that, the start fails.",
        Kind::Int { min: 0, max: 86_400 },
        |config| &mut config.database.wait,
    ),
    Key {
        example: Some("[\"/srv/shop.db\"]"),
        ..key(
            "database.backend_files",
            "SQLite files of other programs that an SQL authentication backend may be pointed at. They are opened \
             read-only.",
            Kind::List(FILE),
            |config| &mut config.database.backend_files,
        )
    },
    Key {
        example: Some("\"/etc/hearth/chain.pem\""),
        ..key(
            "tls.certificate",
            "The certificate chain (PEM) for all domains. Default: a self-signed one, made and kept in the data \
             directory. Read again when the file changes.",
            Kind::Text(FILE_OR_NONE),
            |config| &mut config.tls.certificate,
        )
    },
    Key {
        example: Some("\"/etc/hearth/key.pem\""),
        ..key(
            "tls.key",
            "The private key (PEM) of the certificate in tls.certificate.",
            Kind::Text(FILE_OR_NONE),
            |config| &mut config.tls.key,
        )
    },
    Key {
        example: Some("[\"/etc/hearth/ca.pem\"]"),
        ..key(
            "tls.trust",
            "Authorities (PEM) whose client certificates are accepted for logins. For connections to other servers, \
             they are trusted in addition to the authorities of the system.",
            Kind::List(FILE),
            |config| &mut config.tls.trust,
        )
    },
    Key {
        example: Some("[\"/etc/hearth/crl\"]"),
        ..key(
            "tls.crl",
            "Lists of revoked certificates (CRL; PEM or DER): files, or directories with such files. A revoked \
             certificate is not valid for a login or for another server. The lists are read again when a file changes.",
            Kind::List(FILE),
            |config| &mut config.tls.crl,
        )
    },
    key(
        "c2s.listen",
        "Addresses for client connections with STARTTLS. An empty list disables them.",
        LISTEN,
        |config| &mut config.c2s.listen,
    ),
    key(
        "c2s.tls_listen",
        "Addresses for client connections with direct TLS. An empty list disables them.",
        LISTEN,
        |config| &mut config.c2s.tls_listen,
    ),
    key(
        "s2s.listen",
        "Addresses for connections of other servers with STARTTLS. Users can talk to people on other servers only if \
         those can connect here: set [\"0.0.0.0:5269\", \"[::]:5269\"]. An empty list disables them.",
        LISTEN,
        |config| &mut config.s2s.listen,
    ),
    key(
        "s2s.tls_listen",
        "Addresses for connections of other servers with direct TLS. An empty list disables them.",
        LISTEN,
        |config| &mut config.s2s.tls_listen,
    ),
    key(
        "components.listen",
        "Addresses for components (XEP-0114), such as gateways to other networks. These connections are not encrypted: \
         open them to other machines only in a network that you trust. An empty list disables them.",
        LISTEN,
        |config| &mut config.components.listen,
    ),
    key(
        "proxy65.listen",
        "Addresses of the proxy for files between clients that cannot connect to each other (XEP-0065), as \
         [\"0.0.0.0:7777\", \"[::]:7777\"]. Clients such as Spark and Pidgin use it. An empty list disables it.",
        LISTEN,
        |config| &mut config.proxy65.listen,
    ),
    key(
        "http.listen",
        "Addresses for web chat clients without TLS: WebSocket (/ws), BOSH (/http-bind), /.well-known/host-meta. For \
         clients on this machine, and for a proxy that adds TLS. An empty list disables them.",
        LISTEN,
        |config| &mut config.http.listen,
    ),
    key(
        "http.tls_listen",
        "Addresses for web chat clients with TLS. An empty list disables them.",
        LISTEN,
        |config| &mut config.http.tls_listen,
    ),
    Key {
        example: Some("\"/usr/share/hearth/web-client\""),
        ..key(
            "http.web_client_directory",
            "The directory with the files of the chat page: the npm package converse.js, unpacked. Default: web-client in \
             the data directory, or ../share/hearth/web-client from the directory of the program.",
            Kind::Text(FILE_OR_NONE),
            |config| &mut config.http.chat_page_directory,
        )
    },
    key(
        "admin.listen",
        "Addresses for /healthz, /readyz and /metrics, and for the console without TLS. Only browsers on this machine \
         can use this console. The metrics contain no user data, but do not open them to the public.",
        LISTEN,
        |config| &mut config.admin.listen,
    ),
    key(
        "admin.tls_listen",
        "Addresses for the console with TLS, which uses the server's certificate. An empty list disables them.",
        LISTEN,
        |config| &mut config.admin.tls_listen,
    ),
    key(
        "acme.listen",
        "Addresses for certificate authorities, which check that a host belongs to this server before they sign its \
         certificate (RFC 8555, http-01), as [\"0.0.0.0:80\", \"[::]:80\"]. They always connect to port 80 of the \
         host, so this port must be open, or forwarded to one of these addresses. Nothing else is served there. An \
         empty list disables it.",
        LISTEN,
        |config| &mut config.acme.listen,
    ),
    key(
        "acme.agree_to_terms",
        "Whether you agree to the terms of service of the certificate authority. Then the property acme.enabled is \
         enough to order certificates, without the console or a command.",
        Kind::Bool,
        |config| &mut config.acme.agree_to_terms,
    ),
    key(
        "cluster.ports",
        "Port for the other servers of the cluster, while clustering is on: one port, or a range of which the first \
         free port is used.",
        Kind::Text(PORTS),
        |config| &mut config.cluster.ports,
    ),
    key(
        "cluster.interfaces",
        "This machine's addresses at which the port in cluster.ports is open: addresses with stars (10.0.*) or names \
         of interfaces (eth0). An empty list: all addresses.",
        Kind::List(INTERFACES),
        |config| &mut config.cluster.interfaces,
    ),
    Key {
        example: Some("\"chat1.example.org:5701\""),
        ..key(
            "cluster.advertise",
            "Address at which the other servers reach this one, if it is not an address of this machine, as behind NAT \
             or in a container. Default: the address from which this machine connects to the database.",
            Kind::Text(HOST_AND_PORT),
            |config| &mut config.cluster.advertise,
        )
    },
    Key {
        example: Some("\"a phrase that all servers of the cluster have\""),
        mask: Some(mask_all),
        ..key(
            "cluster.secret",
            "Secret that a server needs to join the cluster, in addition to write access to the database. It must be \
             the same on every server.",
            Kind::Text(SECRET),
            |config| &mut config.cluster.secret,
        )
    },
    key(
        "cluster.node_id",
        "Identifies this server in a cluster, so that after a crash it replaces its own entry in the list of servers. \
         Set it only if the data directory is lost at a restart, as in Kubernetes. Two servers with the same ID must \
         never run at the same time. Default: a random ID, kept in the data directory.",
        Kind::Text(SERVER_ID),
        |config| &mut config.cluster.server_id,
    ),
    key(
        "log.format",
        "Format of log lines on standard error.",
        Kind::Choice(|| ["human", "json"].map(|word| (word, StaticText(word))).into()),
        |config| &mut config.log.format,
    ),
    key(
        "log.level",
        "Log level: error, warn, info, debug or trace; also per part of the server, as in \"info,c2s=debug\".",
        Kind::Text(LEVEL),
        |config| &mut config.log.level,
    ),
];

const fn key(
    name: &'static str,
    doc: &'static str,
    kind: Kind,
    slot: fn(&mut Config) -> &mut dyn base::settings::Slot,
) -> Key {
    Key {
        setting: Setting { name, doc, kind, slot },
        singular: None,
        example: None,
        mask: None,
    }
}

const LISTEN: Kind = Kind::List(Check {
    allowed: StaticText("IP addresses with a port, such as \"127.0.0.1:5222\" or \"[::]:5222\""),
    is_allowed: |text| text.parse::<SocketAddr>().is_ok(),
});
const DOMAINS: Check = Check {
    allowed: StaticText("domain names, such as \"example.org\""),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
const FILE: Check = Check {
    allowed: StaticText("file names"),
    is_allowed: |text| !text.is_empty() && !text.contains('\0'),
};
const FILE_OR_NONE: Check = Check {
    allowed: StaticText("file names"),
    is_allowed: |text| !text.contains('\0'),
};
const NAME: Check = Check {
    allowed: StaticText("names of 1 to 63 letters, digits, dots, hyphens and underscores"),
    is_allowed: |text| (1..=63).contains(&text.len()) && text.bytes().all(is_name_byte),
};
const SERVER_ID: Check = Check {
    allowed: StaticText("strings of up to 200 letters, digits and symbols"),
    is_allowed: |text| text.len() <= 200 && text.bytes().all(|byte| byte.is_ascii_graphic()),
};
const DATABASE: Check = Check {
    allowed: StaticText(
        "sqlite:<file>, postgres://<user>:<password>@<host>/<database> and mysql://<user>:<password>@<host>/<database>",
    ),
    is_allowed: |text| {
        ["sqlite:", "postgres://", "postgresql://", "mysql://", "mariadb://"]
            .iter()
            .any(|start| text.starts_with(start))
    },
};
const PORTS: Check = Check {
    allowed: StaticText("ports and port ranges, such as \"5701\" or \"5701-5800\""),
    is_allowed: |text| text.parse::<Ports>().is_ok(),
};
const INTERFACES: Check = Check {
    allowed: StaticText("addresses, such as \"10.0.0.7\" or \"10.0.*\", and interface names, such as \"eth0\""),
    is_allowed: |text| {
        (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
    },
};
const HOST_AND_PORT: Check = Check {
    allowed: StaticText("host:port, such as \"chat1.example.org:5701\""),
    is_allowed: |text| text.is_empty() || is_host_and_port(text),
};
const SECRET: Check = Check {
    allowed: StaticText("texts of 8 to 1000 bytes"),
    is_allowed: |text| text.is_empty() || (8..=1000).contains(&text.len()),
};
const SECRET_KEY: Check = Check {
    allowed: StaticText("64 hexadecimal digits, as openssl rand -hex 32 prints them"),
    is_allowed: |text| text.is_empty() || cluster::secrets::SecretKey::parse(text).is_some(),
};
const LEVEL: Check = Check {
    allowed: StaticText("error, warn, info, debug and trace, also per part as in \"info,c2s=debug\""),
    is_allowed: |text| !text.is_empty() && text.parse::<tracing_subscriber::filter::Targets>().is_ok(),
};

fn is_host_and_port(text: &str) -> bool {
    let place = text.parse::<HostPorts>();
    place.is_ok_and(|place| place.ports.start() == place.ports.end())
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b".-_".contains(&byte)
}

fn mask_all(secret: &str) -> String {
    if secret.is_empty() {
        String::new()
    } else {
        "****".to_owned()
    }
}

/// Masks the password in a database URL: `postgres://hearth:****@db/hearth`.
pub fn mask_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        // What is no URL may be a password that was put here by mistake.
        return if url.starts_with("sqlite:") {
            url.to_owned()
        } else {
            mask_all(url)
        };
    };
    let address_end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    // A password may contain unescaped delimiters: everything up to the last @ belongs to it.
    let Some(at) = rest.rfind('@') else {
        return mask_query(url, scheme.len() + 3 + address_end);
    };
    let masked = match rest[..at].split_once(':') {
        Some((user, password)) => format!("{user}:{}", mask_all(password)),
        None => rest[..at].to_owned(),
    };
    let tail = &rest[at..];
    let tail_end = tail.find('?').unwrap_or(tail.len());
    mask_query(
        &format!("{scheme}://{masked}{tail}"),
        scheme.len() + 3 + masked.len() + tail_end,
    )
}

/// Masks the query parameters that are a password: `?password=****`.
fn mask_query(url: &str, from: usize) -> String {
    let Some(query) = url[from..].find('?') else {
        return url.to_owned();
    };
    let (address, parameters) = url.split_at(from + query + 1);
    let masked: Vec<String> = parameters.split('&').map(mask_parameter).collect();
    format!("{address}{}", masked.join("&"))
}

fn mask_parameter(parameter: &str) -> String {
    match parameter.split_once('=') {
        // The encoded signs of a name may be those of "password".
        Some((name, value)) if name.contains('%') || name.to_ascii_lowercase().contains("password") => {
            format!("{name}={}", mask_all(value))
        }
        _ => parameter.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_in_database_urls_are_masked() {
        for (url, expected) in [
            ("sqlite:data/hearth.db", "sqlite:data/hearth.db"),
            ("postgres://db/hearth", "postgres://db/hearth"),
            ("postgres://hearth@db/hearth", "postgres://hearth@db/hearth"),
            ("postgres://hearth:secret@db/hearth", "postgres://hearth:****@db/hearth"),
            (
                "postgres://hearth:se@cr/et@db/hearth",
                "postgres://hearth:****@db/hearth",
            ),
            (
                "mysql://hearth:s3:cr@db:3306/x?ssl-mode=REQUIRED",
                "mysql://hearth:****@db:3306/x?ssl-mode=REQUIRED",
            ),
            (
                "postgres://hearth@db/x?sslmode=disable",
                "postgres://hearth@db/x?sslmode=disable",
            ),
            (
                "postgres://db/x?user=hearth&password=s=e?c&sslmode=disable",
                "postgres://db/x?user=hearth&password=****&sslmode=disable",
            ),
            ("postgres://db/x?p%61ssword=secret", "postgres://db/x?p%61ssword=****"),
            ("postgres://hearth:@db/x?password=", "postgres://hearth:@db/x?password="),
        ] {
            assert_eq!(mask_url(url), expected, "{url}");
        }
    }

    #[test]
    fn every_key_has_a_unique_name_and_a_valid_default() {
        let defaults = Config::default();
        let mut names = std::collections::HashSet::new();
        for key in KEYS {
            let name = key.setting.name;
            assert!(names.insert(name), "{name} is defined twice");
            let default = key.setting.get(&defaults);
            assert!(
                key.setting.kind.accept(default.clone()).is_ok() || key.example.is_some(),
                "{name}: {default}"
            );
            assert!(
                key.setting.doc.ends_with('.'),
                "{name}: the description is a full sentence"
            );
        }
    }
}

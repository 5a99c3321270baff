//! Uploaded files, and invitations.

use ops::{Check, INVITATION_DAYS_MAX, Kind};
use text::StaticText;

use super::{Property, SHORT, live, number};

const MIB: i64 = 1_048_576;

pub(super) static ROWS: &[Property] = &[
    live(
        "files.enabled",
        Kind::Bool,
        |s| &mut s.files.is_enabled,
        StaticText("Whether users may upload files to share them (XEP-0363). Without it, few apps can send pictures."),
    ),
    live(
        "files.store",
        Kind::Choice(&["auto", "directory", "database", "s3"]),
        |s| &mut s.files.store,
        StaticText(
            "Place for new files. directory: the folder files in the data directory; in a cluster, all servers must \
             share it. database: all servers have them. s3: a server with the protocol of Amazon S3. auto: the \
             directory with SQLite, otherwise the database. Older files stay where they are.",
        ),
    ),
    live(
        "files.max_bytes",
        number(1024..=4096 * MIB),
        |s| &mut s.files.max_bytes,
        StaticText("Maximum size of one file, in bytes."),
    ),
    live(
        "files.per_day",
        number(1..=1_000_000),
        |s| &mut s.files.day_files,
        StaticText("Files that one account may upload in 24 hours."),
    ),
    live(
        "files.bytes_per_day",
        number(1024..=1_048_576 * MIB),
        |s| &mut s.files.day_bytes,
        StaticText("Bytes that one account may upload in 24 hours."),
    ),
    live(
        "files.total_bytes",
        number(1024..=1_073_741_824 * MIB),
        |s| &mut s.files.total_bytes,
        StaticText(
            "Maximum size of all files of this server together, in bytes. When it is reached, nobody can upload a \
             file.",
        ),
    ),
    live(
        "files.keep_days",
        number(1..=36_500),
        |s| &mut s.files.keep_days,
        StaticText("Days until an uploaded file is deleted. A change applies to new files."),
    ),
    live(
        "files.types",
        Kind::List(TYPES),
        |s| &mut s.files.types,
        StaticText(
            "Types of files that users may upload. Empty: all. Encrypted files have the type application/octet-stream.",
        ),
    ),
    live(
        "files.s3_endpoint",
        Kind::Text(ENDPOINT),
        |s| &mut s.files.s3.endpoint,
        StaticText("Address of the server for files.store = s3. Empty: Amazon."),
    ),
    live(
        "files.s3_region",
        Kind::Text(SHORT),
        |s| &mut s.files.s3.region,
        StaticText("Region of the bucket. Most servers other than Amazon ignore it."),
    ),
    live(
        "files.s3_bucket",
        Kind::Text(SHORT),
        |s| &mut s.files.s3.bucket,
        StaticText("Name of the bucket. It must exist, and should not be public."),
    ),
    live(
        "files.s3_access_key",
        Kind::Text(SHORT),
        |s| &mut s.files.s3.access_key,
        StaticText("ID of the access key for the bucket."),
    ),
    live(
        "files.s3_secret",
        Kind::Text(SHORT),
        |s| &mut s.files.s3.secret,
        StaticText("Secret of the access key for the bucket."),
    ),
    live(
        "proxy65.address",
        Kind::Text(PROXY),
        |s| &mut s.proxy65.address,
        StaticText(
            "Name or IP address at which clients reach the proxy for files between them (XEP-0065). Empty: the domain of \
             their host. In a cluster, each server needs an address of its own. The setting proxy65.listen turns the \
             proxy on.",
        ),
    ),
    live(
        "proxy65.bytes_per_second",
        number(0..=1_073_741_824),
        |s| &mut s.proxy65.rate.amount,
        StaticText("Bytes per second of one file that the proxy passes on. 0 means no limit."),
    ),
    live(
        "invitations.by_users",
        Kind::Bool,
        |s| &mut s.invitations.users_may_invite,
        StaticText(
            "Whether people can create an account here when a user invites them. Otherwise such an invitation is only \
             for people who have an account, here or on another server.",
        ),
    ),
    live(
        "invitations.valid_days",
        number(1..=INVITATION_DAYS_MAX as i64),
        |s| &mut s.invitations.user_days,
        StaticText("Days until an invitation by a user expires."),
    ),
];

const TYPES: Check = Check {
    allowed: StaticText("types in lower case, as \"image/png\" or \"image/*\""),
    is_allowed: |text| {
        let is_part = |part: &str| {
            let is_allowed =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$&-^_.+*".contains(&byte);
            !part.is_empty() && part.bytes().all(is_allowed)
        };
        text.len() <= 200
            && text
                .split_once('/')
                .is_some_and(|(kind, subtype)| is_part(kind) && is_part(subtype))
    },
};

const PROXY: Check = Check {
    allowed: StaticText("a host name or an IP address, or nothing"),
    is_allowed: |text| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".:-".contains(&byte);
        text.len() <= 253 && text.bytes().all(is_allowed)
    },
};

const ENDPOINT: Check = Check {
    allowed: StaticText("an address that begins with https: or http:, or nothing"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        text.is_empty() || (is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic()))
    },
};

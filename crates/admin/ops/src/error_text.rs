//! Sentences of all errors of operations.

use i18n::{Text, Translatable, quoted, text};

use crate::OpsError;

impl Translatable for OpsError {
    fn text(&self) -> Text {
        match self {
            Self::Denied { actor, what } => text!("{actor} may not do this on {what}"),
            Self::Invalid { why, .. } | Self::Malformed { why, .. } => why.clone(),
            Self::Values(wrong) => {
                let mut errors: Vec<_> = wrong.values().map(ToString::to_string).collect();
                errors.sort();
                text!("nothing was set: {errors}", errors = errors.join("; "))
            }
            Self::NoAccountAddress(address) => address_problem(address),
            Self::NoHost { domain, hosts } => text!("this server has no host {domain}; its hosts are {hosts}"),
            Self::HostExists(domain) => text!("{domain} is a host of this server already"),
            Self::LastHost(domain) => {
                text!("{domain} is the only enabled host: add or enable another one first")
            }
            Self::LastOwnerHost(domain) => {
                text!("all owners have their accounts on {domain}: first make an account on another host an owner")
            }
            Self::NoAccount(account) => text!("there is no account {account}"),
            Self::Exists(account) => text!("the account {account} already exists"),
            Self::InSource(account) => {
                text!("{account} comes from a source of accounts: the user logs in with the password stored there")
            }
            Self::NoSource(name) => text!("this host has no source of accounts with the name {name}"),
            Self::Reserved(account) => {
                text!("an invitation reserves {account} for somebody else: revoke the invitation first")
            }
            Self::NameTaken => text!("this name is taken: choose another one"),
            Self::NoInvitation => text!("this invitation is not valid: it was used, has expired, or was revoked"),
            Self::TooManyTries => text!("too many attempts from your address: try again later"),
            Self::NoFile => text!("there is no such file: it may have expired"),
            Self::LooksLike { other } => text!(
                "this name looks like the existing account {other}: choose another name, or allow names that look alike"
            ),
            Self::NoRoom(room) => text!("there is no chat room {room}"),
            Self::NoRoomAddress(address) => text!(
                "{address} is not the address of a chat room: it must look like name@conference.example.org",
                address = quoted(address)
            ),
            Self::RoomExists(room) => text!("the chat room {room} already exists"),
            Self::NoGroup(group) => text!("there is no group {group}"),
            Self::GroupExists(group) => text!("the group {group} already exists"),
            Self::BadGroupName => text!(
                "a group name must not be empty or only dots, begin or end with a space, or contain control characters"
            ),
            Self::NoMember(account) => text!("{account} is not a member of this group"),
            Self::TooManyLines { count, limit } => text!("{count} lines are too many: add at most {limit} at a time"),
            Self::Refused(why) | Self::Field(why) | Self::Record(why) | Self::Impossible(why) | Self::Sealed(why) => {
                why.clone()
            }
            Self::NoMessage => text!("there is no offline message with this number"),
            Self::NoPublished(name) => text!("nothing is published as {name}"),
            Self::NoBackup(name) => text!("there is no backup {name}; it may have been deleted"),
            Self::NoReport => text!("there is no such report; somebody may have dismissed it"),
            Self::NoDevice => text!("the account has no such device; it may be logged out already"),
            Self::NoAdministrator(account) => text!("{account} is not an administrator"),
            Self::LastOwner(account) => text!("{account} is the only owner: make another account an owner first"),
            Self::NoIntegration(name) => text!("there is nothing with the name {name}"),
            Self::NoScope(scope) => text!("this needs a token with the scope {scope}"),
            Self::EventsExpired(cursor) => {
                text!(
                    "events expired before they were read: to continue without them, use after={cursor}",
                    cursor = cursor.to_string()
                )
            }
            Self::NotSent(why) | Self::TryLater(why) => why.clone(),
            Self::InDoubt => text!("the message may still be sent: repeat the request with the same idempotency key"),
            Self::TooFast => text!("there are too many requests: try again in a second"),
            Self::NoToken(name) => text!("there is no token {name}"),
            Self::TokenExists(name) => text!("the token {name} already exists"),
            Self::TokenName => text!("a token name has 1 to 64 characters: letters a to z, digits, and - _ ."),
            Self::TokenOutlives => {
                text!(
                    "a token cannot create another token that expires later than it does: log in to the console \
                     to do this"
                )
            }
            Self::TokenExpires => {
                text!("an expiring token cannot grant permanent rights: log in to the console to do this")
            }
            Self::TokenWithoutOwner => text!("name the administrator that the token acts for"),
            Self::TooManyTokens(count) => text!("there are already {count} tokens: revoke any that are not in use"),
            Self::AlreadySetUp => text!("this server already has an administrator"),
            Self::WrongToken => {
                text!("wrong token: copy it from the server's terminal; a restart of the server prints a new one")
            }
            Self::Fixed { what, by } => text!("{what} is set by {by}: change it there"),
            Self::NoDomain(domain) => text!(
                "{domain} is not a domain: it must look like example.org, or be localhost",
                domain = quoted(domain)
            ),
            Self::NoDatabase => {
                text!("this database is not supported: the address must begin with sqlite:, postgres:// or mysql://")
            }
            Self::WrongCode => {
                text!(
                    "this code is wrong: check that the clocks of the app and the server differ by no more than \
                     30 seconds"
                )
            }
            Self::TooManyCodes => text!("too many wrong codes: try again in 15 minutes"),
            Self::NoSecondFactor(account) => text!("{account} has no second factor"),
            Self::SecondFactorRequired => {
                text!("every administrator needs a second factor here: log in to the console and set it up first")
            }
            Self::AddressNotAllowed(address) => {
                text!(
                    "administrator access is not allowed from your address {address} (see the property \
                     console.allowed)"
                )
            }
            Self::HasSecondFactor => text!("a second factor is already set up: remove it first"),
            Self::BadCursor => text!("this place in the list is not valid: start again at the first page"),
            Self::Password(error) => error.text(),
            Self::NoProperty { name, nearest: None } => text!("there is no property {name}"),
            Self::NoProperty {
                name,
                nearest: Some(nearest),
            } => text!("there is no property {name}; did you mean {nearest}?"),
            Self::BadValue { name, value, allowed } => text!(
                "{name} = {value} is not allowed (expected: {allowed})",
                value = quoted(value)
            ),
            Self::Pinned { name, by } => text!("{name} is pinned by {by}: change it there"),
            Self::ClusterWide(name) => {
                text!("{name} applies to all servers that share the database: it cannot be set for one of them")
            }
            Self::NoChange(number) => {
                text!("there is no property change with the number {number}: it may have been deleted")
            }
            Self::ChangedSince(name) => {
                text!("{name} has been changed since: undo the later change first, or set the value by hand")
            }
            Self::DeletesMessages(days) => text!(
                "this deletes archived messages permanently, within an hour: their maximum age in days becomes {days}"
            ),
            Self::SecretChange(name) => {
                text!("{name} is a secret, and its earlier value is not stored: set it by hand")
            }
            Self::WouldLockOut(address) => {
                text!("this would lock you out: your address {address} is in none of these networks")
            }
            Self::TooManyProperties(max) => text!("there are more than {max} properties in one request"),
            Self::NoServer => text!("no server runs on this data directory"),
            Self::NoNode(node) => text!("no server that shares this database has the number or name {node}"),
            Self::AmbiguousNode { name, numbers } => {
                text!("several servers are called {name}: use the number instead, one of {numbers}")
            }
            Self::ClusterTimeout { is_on: true, secs, why } => {
                text!("clustering is on, but this server has not joined the cluster within {secs} s: {why}")
            }
            Self::ClusterTimeout {
                is_on: false,
                secs,
                why,
            } => {
                text!("clustering is off, but this server has not left the cluster within {secs} s: {why}")
            }
            Self::NoAnswer { name, why, .. } => text!("server {node} does not answer: {why}", node = name),
            Self::NotDrained { name, why } => text!("{name} cannot be drained: {why}"),
            Self::StillRunning { name, why } => text!("{name} cannot be removed: {why}"),
            Self::NoCache(name) => text!("there is no cache {name}"),
            Self::NotCleared { name, why } => text!("{name} cannot be cleared: {why}"),
            Self::Placeholder(name) => {
                text!("this is only the placeholder for the hidden value of {name}: type the value itself")
            }
            Self::NothingToSeal(name) => text!("{name} is not set, so there is nothing to encrypt: set it first"),
            Self::Certificate(refusal) => refusal.why.clone(),
            Self::NoSessionAddress(address) => text!(
                "{address} is not a session address: it must look like user@host/resource",
                address = quoted(address)
            ),
            Self::NoSession(session) => text!("there is no session {session}"),
            Self::Storage(error) => error.text(),
        }
    }
}

/// Says what is wrong with the address of an account.
fn address_problem(address: &str) -> Text {
    let parts = address.split_once('@');
    let address = quoted(address);
    let Some((name, rest)) = parts else {
        return text!("{address} is not an account address: it must look like user@host");
    };
    if name.is_empty() {
        return text!("{address} has no name before the @");
    }
    if name.contains(char::is_whitespace) || rest.contains(char::is_whitespace) {
        return text!("{address} contains a space, which an address cannot have");
    }
    if let Some(character) = name.chars().find(|character| FORBIDDEN.contains(character)) {
        return text!("the name in {address} contains the character {character}, which a name cannot have");
    }
    if rest.contains('/') {
        return text!("{address} is the address of a session: leave out the part after the host");
    }
    text!("{address} is not an account address: it must look like user@host")
}

/// Characters that a localpart cannot have (RFC 7622 §3.3.1).
const FORBIDDEN: [char; 7] = ['"', '&', '\'', '/', ':', '<', '>'];

i18n::impl_display!(OpsError);

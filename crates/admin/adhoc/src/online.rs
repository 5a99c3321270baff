//! Commands that count and list online users and report their statistics (XEP-0133 §4.10, §4.15–4.17, §4.20–4.22).

use std::net::SocketAddr;

use jiff::Timestamp;
use ops::{
    MAX_PAGE_SIZE, OpsError,
    accounts::{CountContacts, ShowAccount},
    sessions::{FilterSessions, SessionFilter, SessionInfo},
    truncate_page,
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
};

use super::{
    Caller,
    fields::{account_field, empty_form, result_form, submitted_account, unreachable_notes},
    lists::{count_report, jid_list_report, max_items},
    table::Report,
};

/// Maximum number of sessions to scan. On larger servers, the full counts are available in the admin console.
const MAX_SESSIONS: usize = 10_000;

type SubmittedForms = Vec<Form>;

/// Users with at least one session on the target host.
#[derive(Default)]
struct OnlineUsers {
    /// Bare JIDs, sorted, and whether each user is active.
    users: Vec<(String, bool)>,
    /// Warnings about unreachable nodes and truncated results.
    notes: Vec<Note>,
}

/// Selects which online users a command includes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ActivityFilter {
    All,
    Active,
    Idle,
}

pub(super) async fn stats_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(empty_form("User sessions").field(account_field("JID")))
}

/// Reports a user's statistics (§4.10), except logins per minute, which are not tracked.
pub(super) async fn stats(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let jid = submitted_account(&forms)?;
    let account = caller.call(ShowAccount { jid: jid.clone() }).await?.jid;
    let contacts = caller.call(CountContacts { jid: account.clone() }).await?;
    let filter = SessionFilter {
        text: format!("{account}/"),
        limit: MAX_PAGE_SIZE,
        ..SessionFilter::default()
    };
    let page = caller.call(FilterSessions { node: None, filter }).await?;
    let user_sessions = page.sessions.iter().map(|session| &session.info);
    let user_sessions: Vec<&SessionInfo> = user_sessions.filter(|session| bare_jid(session) == account).collect();

    let now = Timestamp::now();
    let form = result_form()
        .field(Field::new("accountjid", FieldKind::JidSingle).value(account.clone()))
        .field(
            Field::new("ipaddresses", FieldKind::ListMulti)
                .label("Client IP addresses")
                .values_from(user_sessions.iter().map(|session| client_ip(session))),
        )
        .field(
            Field::new("rostersize", FieldKind::TextSingle)
                .label("Contacts")
                .value(contacts.to_string()),
        )
        .field(
            Field::new("onlineresources", FieldKind::TextMulti)
                .label("Resources")
                .values_from(
                    user_sessions
                        .iter()
                        .filter_map(|session| session.jid.split_once('/'))
                        .map(|(_, resource)| resource),
                ),
        )
        .field(
            Field::new("stanzaspersecond", FieldKind::TextSingle)
                .label("Incoming stanzas per second")
                .value(format!(
                    "{:.1}",
                    user_sessions
                        .iter()
                        .map(|session| stanza_rate(session, now))
                        .sum::<f64>()
                )),
        );
    Ok(Report {
        notes: unreachable_notes(&page.unreachable_nodes, &page.node_names).collect(),
        form: Some(form),
    })
}

/// Counts online users (§4.15).
pub(super) async fn online_count(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    count(&caller, ActivityFilter::All, "onlineusersnum", "Online users").await
}

/// Counts active users (§4.16).
pub(super) async fn active_count(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    count(&caller, ActivityFilter::Active, "activeusersnum", "Active users").await
}

/// Counts idle users (§4.17).
pub(super) async fn idle_count(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    count(&caller, ActivityFilter::Idle, "idleusersnum", "Idle users").await
}

/// Lists online users (§4.20).
pub(super) async fn list_online(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    list(&caller, &forms, ActivityFilter::All, "onlineuserjids", "Online users").await
}

/// Lists active users (§4.21).
pub(super) async fn list_active(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    list(
        &caller,
        &forms,
        ActivityFilter::Active,
        "activeuserjids",
        "Active users",
    )
    .await
}

/// Lists idle users (§4.22), under the same field name as active users.
pub(super) async fn list_idle(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    list(&caller, &forms, ActivityFilter::Idle, "activeuserjids", "Idle users").await
}

async fn count(caller: &Caller, activity: ActivityFilter, var: &str, label: &str) -> Result<Report, OpsError> {
    let OnlineUsers { users, notes } = online_users(caller).await?;
    let users = users.iter().filter(|(_, is_active)| activity.includes(*is_active));
    Ok(Report {
        notes,
        ..count_report(var, label, users.count() as u64)
    })
}

async fn list(
    caller: &Caller,
    forms: &[Form],
    activity: ActivityFilter,
    var: &str,
    label: &str,
) -> Result<Report, OpsError> {
    let limit = max_items(forms)?;
    let OnlineUsers { users, notes } = online_users(caller).await?;
    let users = users.into_iter().filter(|(_, is_active)| activity.includes(*is_active));
    let mut jids: Vec<String> = users.map(|(jid, _)| jid).take(limit as usize + 1).collect();
    let has_more = truncate_page(&mut jids, limit).is_some();
    let mut report = jid_list_report(var, label, jids, has_more);
    report.notes.extend(notes);
    Ok(report)
}

async fn online_users(caller: &Caller) -> Result<OnlineUsers, OpsError> {
    caller.actor.require_host(&caller.host)?;
    let mut filter = SessionFilter {
        host: Some(caller.host.clone()),
        limit: MAX_PAGE_SIZE,
        ..SessionFilter::default()
    };
    let mut users = OnlineUsers::default();
    let mut scanned_count = 0;
    loop {
        let page = caller
            .call(FilterSessions {
                node: None,
                filter: filter.clone(),
            })
            .await?;
        users.notes = unreachable_notes(&page.unreachable_nodes, &page.node_names).collect();
        scanned_count += page.sessions.len();
        for session in &page.sessions {
            users.add(&session.info);
        }

        if page.next.is_none() {
            return Ok(users);
        }
        match page.sessions.last() {
            Some(last) if scanned_count < MAX_SESSIONS => filter.after.clone_from(&last.info.jid),
            Some(_) => {
                let text = format!(
                    "Only the first {scanned_count} of {} sessions were included.",
                    page.total
                );
                users.notes.push(Note::error(text));
                return Ok(users);
            }
            None => return Ok(users),
        }
    }
}

impl OnlineUsers {
    /// Records a session. Sessions arrive sorted by JID, so each user's sessions are adjacent.
    fn add(&mut self, session: &SessionInfo) {
        let jid = bare_jid(session);
        let is_active = is_active(session);
        match self.users.last_mut() {
            Some((last, was_active)) if last == jid => *was_active |= is_active,
            _ => self.users.push((jid.to_owned(), is_active)),
        }
    }
}

impl ActivityFilter {
    fn includes(self, is_active: bool) -> bool {
        match self {
            Self::All => true,
            Self::Active => is_active,
            Self::Idle => !is_active,
        }
    }
}

/// Returns whether the client is in use: connected, in the foreground (XEP-0352) and not marked as away.
fn is_active(session: &SessionInfo) -> bool {
    let is_away = matches!(session.show.as_deref(), Some("away" | "xa"));
    session.is_connected && !session.is_inactive && !is_away
}

fn bare_jid(session: &SessionInfo) -> &str {
    session.jid.split_once('/').map_or(&session.jid, |(bare, _)| bare)
}

fn client_ip(session: &SessionInfo) -> String {
    let address = session.address.parse::<SocketAddr>();
    address.map_or_else(|_| session.address.clone(), |address| address.ip().to_string())
}

/// Returns the average number of stanzas per second received from the client since login.
fn stanza_rate(session: &SessionInfo, now: Timestamp) -> f64 {
    session.stanzas_in as f64 / now.duration_since(session.bound_at).as_secs_f64().max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(jid: &str) -> SessionInfo {
        SessionInfo {
            jid: jid.to_owned(),
            is_connected: true,
            ..SessionInfo::default()
        }
    }

    #[test]
    fn user_counts_once_and_is_active_if_any_session_is() {
        let mut found = OnlineUsers::default();
        for session in [
            SessionInfo {
                show: Some("away".into()),
                ..session("juliet@a/balcony")
            },
            session("juliet@a/chamber"),
            SessionInfo {
                is_inactive: true,
                ..session("romeo@a/phone")
            },
            SessionInfo {
                is_connected: false,
                ..session("romeo@a/road")
            },
        ] {
            found.add(&session);
        }
        assert_eq!(
            found.users,
            [("juliet@a".to_owned(), true), ("romeo@a".to_owned(), false)]
        );
    }
}

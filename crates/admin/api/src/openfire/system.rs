//! Endpoints for sessions, messages, properties, health checks, clustering and the audit log.

use axum::http::StatusCode;
use import::openfire::PropertyMapping;
use ops::{
    Actor, Operation as _, Services,
    accounts::{ListOfflineMessages, ShowAccount},
    aliases::NameKind,
    audit::ListAuditLog,
    cluster::{ListNodes, Node, ShowCluster},
    openfire_api::{ListValues, SetValues},
    properties::{ListProperties, SetProperty, UnsetProperty},
    server::ShowServer,
    sessions::{Announce, CloseSessions, ListSessions, Session},
};
use serde_json::{Value, json};

use super::{
    Call,
    format::{ApiError, ApiResult, Reply, required_field, string_field},
    jid_localpart, success_reply,
};

/// Number of audit log entries returned when the request has no limit.
const DEFAULT_LOG_LIMIT: usize = 100;

pub(super) async fn handle(call: &Call, method: &str, path: &[&str]) -> ApiResult {
    let host = Some(call.host.clone());
    let body = &call.body;
    match (method, path) {
        ("GET", ["sessions", user @ ..]) if user.len() <= 1 => return list_sessions(call, user.first().copied()).await,
        ("DELETE", ["sessions", user]) => {
            let jid = call
                .run(ShowAccount {
                    jid: call.account_jid(user),
                })
                .await?
                .jid;
            if !fetch_sessions(call, &jid).await?.is_empty() {
                call.run(CloseSessions {
                    jid,
                    reason: String::new(),
                })
                .await?;
            }
        }
        ("GET", ["system", "statistics", "sessions"]) => {
            let count = |here| {
                call.run(ListSessions {
                    host: host.clone(),
                    here,
                    ..ListSessions::default()
                })
            };
            let counts =
                json!({ "localSessions": count(true).await?.total, "clusterSessions": count(false).await?.total });
            return Ok(Reply::Object("sessions", counts));
        }
        ("POST", ["messages", "users"]) => drop(
            call.run(Announce {
                text: required_field(body, "body")?,
                host,
                ..Announce::default()
            })
            .await?,
        ),
        ("GET", ["archive", "messages", "unread", jid]) => {
            let count = call
                .run(ListOfflineMessages {
                    jid: call.to_jid(jid),
                    page: ops::Page::first(1),
                })
                .await?
                .total;
            return Ok(Reply::Object("archive", json!({ "jid": jid, "count": count })));
        }
        ("GET", ["system", "properties"]) => {
            let all = properties(call)
                .await?
                .into_iter()
                .map(|(key, value)| json!({ "key": key, "value": value }));
            return Ok(Reply::List(["property", "properties", "property"], all.collect()));
        }
        ("GET", ["system", "properties", key]) => {
            return Ok(Reply::Object(
                "property",
                json!({ "key": key, "value": get_property(call, key).await? }),
            ));
        }
        ("POST", ["system", "properties"]) => {
            set_property(
                call,
                &required_field(body, "key")?,
                Some(string_field(body, "value").unwrap_or_default()),
            )
            .await?;
        }
        ("PUT" | "DELETE", ["system", "properties", key]) => {
            get_property(call, key).await?;
            set_property(
                call,
                key,
                (method == "PUT").then(|| string_field(body, "value").unwrap_or_default()),
            )
            .await?;
        }
        ("GET", ["clustering", rest @ ..]) => return cluster(call, rest).await,
        ("GET", ["logs", "security"]) => return audit_log(call).await,
        _ => return Err(ApiError::unknown_route()),
    }
    Ok(success_reply(method))
}

/// Handles a `liveness` or `readiness` probe. The liveness probe always succeeds, since a node that responds is alive.
pub(super) async fn health(services: &Services, kind: &str) -> ApiResult {
    let is_healthy = kind == "liveness"
        || services
            .call(&Actor::server(), ShowServer {})
            .await
            .is_ok_and(|status| status.not_ready.is_empty());
    Ok(Reply::Empty(if is_healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }))
}

/// Returns the sessions for a bare JID, or for the whole host if `jid` is empty.
async fn fetch_sessions(call: &Call, jid: &str) -> Result<Vec<Session>, ApiError> {
    let request = |page| ListSessions {
        host: Some(call.host.clone()),
        here: false,
        text: jid.to_owned(),
        page,
    };
    let mut all = call.collect_pages(request, |page| (page.sessions, page.next)).await?;
    all.retain(|session| jid.is_empty() || session.info.jid.split('/').next() == Some(jid));
    Ok(all)
}

async fn list_sessions(call: &Call, user: Option<&str>) -> ApiResult {
    let all = fetch_sessions(call, &user.map_or_default(|user| call.account_jid(user))).await?;
    let local_node = call
        .run_as_server(ShowCluster {})
        .await
        .ok()
        .and_then(|cluster| cluster.node);
    let entries = all.into_iter().map(|Session { node, info }| {
        let presence = match (info.priority, info.show.as_deref()) {
            (None, _) => "Offline",
            (_, Some("away")) => "Away",
            (_, Some("chat")) => "Available to Chat",
            (_, Some("dnd")) => "Do Not Disturb",
            (_, Some("xa")) => "Extended Away",
            _ => "Online",
        };
        let address = info
            .address
            .parse::<std::net::SocketAddr>()
            .map_or(info.address.clone(), |socket_addr| socket_addr.ip().to_string());
        json!({
            "sessionId": info.jid,
            "username": jid_localpart(&info.jid),
            "resource": info.jid.split_once('/').map(|(_, resource)| resource),
            "node": if local_node.is_none_or(|local_node| local_node == node) { "Local" } else { "Remote" },
            "sessionStatus": "Authenticated",
            "presenceStatus": presence,
            "presenceMessage": info.status,
            "priority": info.priority.unwrap_or(0),
            "hostAddress": address,
            "hostName": address,
            "creationDate": info.bound_at.as_millisecond(),
            "lastActionDate": info.last_activity_at.as_millisecond(),
            "secure": info.encrypted,
        })
    });
    Ok(Reply::List(["sessions", "sessions", "session"], entries.collect()))
}

/// Lists `xmpp.domain`, custom values stored by API clients and, if the caller may read them, Hearth's properties.
async fn properties(call: &Call) -> Result<Vec<(String, String)>, ApiError> {
    let mut all = vec![("xmpp.domain".to_owned(), call.host.clone())];
    all.extend(
        call.run(ListValues {
            owner: call.host.clone(),
        })
        .await?,
    );
    if ListProperties::PERMISSION.allows(call.actor.role()) {
        let native = call.run(ListProperties::default()).await?.properties.into_iter();
        all.extend(native.map(|property| (property.name, property.value.to_string())));
    }
    Ok(all)
}

/// Maps a deprecated property name to its current name. The deprecation notice is logged rather than returned, because
/// the response must match Openfire's.
fn current_name(name: &str) -> &str {
    let Some(alias) = NameKind::Property.find(name) else {
        return name;
    };
    tracing::warn!("Openfire API request: {alias}");
    alias.new
}

/// Reads a property by its Hearth or Openfire name. For an Openfire name, the value is converted to Openfire's format.
async fn get_property(call: &Call, key: &str) -> Result<String, ApiError> {
    let mapping = PropertyMapping::find(key);
    let name = mapping.map_or_else(|| current_name(key), |mapping| mapping.name);
    let found = properties(call)
        .await?
        .into_iter()
        .find(|(candidate, _)| candidate == name);
    let missing = || {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "PropertyNotFoundException",
            "Property not found.",
            key,
        )
    };
    let (_, value) = found.ok_or_else(missing)?;
    Ok(mapping.map(|mapping| mapping.to_openfire(&value)).unwrap_or(value))
}

/// Sets or unsets a property by its Hearth or Openfire name. Unknown names are stored as custom values with no effect.
async fn set_property(call: &Call, key: &str, value: Option<String>) -> Result<(), ApiError> {
    let mapping = PropertyMapping::find(key);
    let name = mapping
        .map_or_else(|| current_name(key), |mapping| mapping.name)
        .to_owned();
    if key == "xmpp.domain" {
        return Err(ApiError::invalid("The domain cannot be changed."));
    } else if call
        .run_as_server(ListProperties::default())
        .await?
        .properties
        .iter()
        .all(|existing| existing.name != name)
    {
        return call
            .run(SetValues {
                owner: call.host.clone(),
                changes: vec![(name, value)],
            })
            .await;
    }

    let Some(value) = value else {
        return call
            .run(UnsetProperty {
                name,
                confirmed: true,
                ..UnsetProperty::default()
            })
            .await
            .map(drop);
    };
    let value = mapping.map_or(Some(value.clone()), |mapping| mapping.to_hearth(&value));
    let value = value.ok_or_else(|| ApiError::invalid("This value has no equivalent in Hearth."))?;
    call.run(SetProperty::new(&name, &value)).await.map(drop)
}

async fn cluster(call: &Call, path: &[&str]) -> ApiResult {
    let cluster = call.run(ShowCluster {}).await?;
    let nodes = if cluster.enabled {
        call.run(ListNodes {}).await?.nodes
    } else {
        Vec::new()
    };
    let describe = |node: &Node| {
        let joined = node.joined_at.unwrap_or_default().as_millisecond();
        json!({ "hostName": node.name, "nodeID": node.id.to_string(), "joinedTime": joined, "seniorMember": node.is_leader })
    };
    match path {
        ["status"] => {
            let status = match (cluster.enabled, cluster.leader) {
                (false, _) => "Disabled",
                (_, None) => "Starting up",
                (_, leader) if leader != cluster.node => "Junior member",
                _ if cluster.members <= 1 => "SENIOR AND ONLY MEMBER",
                _ => "Senior member",
            };
            Ok(Reply::Object("clustering", json!({ "status": status })))
        }
        ["nodes"] => Ok(Reply::List(
            ["clusterNodes", "clusterNodes", "clusterNode"],
            nodes.iter().map(describe).collect(),
        )),
        ["nodes", id] => {
            let missing = || {
                ApiError::new(
                    StatusCode::NOT_FOUND,
                    "ClusterNodeNotFoundException",
                    "Cluster node not found.",
                    id,
                )
            };
            let node = nodes
                .iter()
                .find(|node| node.id.to_string() == *id)
                .ok_or_else(missing)?;
            Ok(Reply::Object("clusterNode", describe(node)))
        }
        _ => Err(ApiError::unknown_route()),
    }
}

async fn audit_log(call: &Call) -> ApiResult {
    let number = |name| {
        call.parameter(name)
            .and_then(|text| text.parse::<u32>().ok())
            .filter(|number| *number > 0)
    };
    let time = |name| number(name).map(|seconds| ops::time(i64::from(seconds) * 1_000_000));
    let offset = number("offset").unwrap_or(0) as usize;
    let limit = number("limit").map_or(DEFAULT_LOG_LIMIT, |limit| limit as usize);

    let mut entries = Vec::new();
    let mut next = Some(String::new());
    while entries.len() < offset + limit
        && let Some(after) = next
    {
        let request = ListAuditLog {
            actor: call.parameter("username").map_or_default(|name| call.to_jid(name)),
            since: time("startTime"),
            until: time("endTime"),
            page: ops::Page::after(&after, ops::MAX_PAGE_SIZE),
            ..ListAuditLog::default()
        };
        let page = call.run(request).await?;
        entries.extend(page.entries);
        next = page.next;
    }

    let logs = entries.into_iter().skip(offset).take(limit).map(|entry| -> Value {
        json!({
            "logId": entry.id.parse::<i64>().ok(),
            "username": entry.actor.strip_suffix(&format!("@{}", call.host)).unwrap_or(&entry.actor),
            "timestamp": entry.at.as_second(),
            "summary": format!("{} {}", entry.operation, entry.target),
            "node": entry.node,
            "details": entry.after,
        })
    });
    Ok(Reply::List(["logs", "logs", "log"], logs.collect()))
}

//! REST API for administration. Routes, JSON and authorization are here; the work is done by the functions of `ops`.
//!
//! A route is one function in `resources/`, and its name in `routes()` of the same file. Its `#[utoipa::path]` has the
//! method, the path and the types. Over the network, every route needs a token, which `auth` checks. The command line
//! uses the same routes over the control socket, without a token. It reads responses as the types that are public here.
//!
//! The API returns no HTML and ignores cookies. So another website cannot use a browser's console login to call it
//! (CSRF).
//!
//! It is separate from `console`, which has pages, forms and cookies but no JSON. Of Hearth's crates, both use only
//! `ops`.
//!
//! | subject | module |
//! |---|---|
//! | all routes together, and the role check | `routes` |
//! | caller and role, checked before any route | `auth` |
//! | response headers, allowed networks, timeout | `middleware` |
//! | extractors for path, query and body | `request` |
//! | responses; errors (RFC 9457) | `response`, `problem` |
//! | the OpenAPI description | `description` |
//! | the API for commands, without a listener | `local` |
//! | one resource | `resources/` |

// utoipa's attribute for routes refers to query types by their full path.
#![allow(unused_qualifications)]

mod auth;
mod description;
mod local;
mod middleware;
mod problem;
mod request;
mod resources;
mod response;
mod routes;
mod types;

use std::{sync::Arc, time::Duration};

use axum::Router;
use ops::Services;
use tokio_util::task::TaskTracker;

pub use description::description;
pub use local::LocalApi;
pub use problem::Problem;
pub use resources::{
    accounts::{Account, AccountLock, AccountPage, FailedLogin, Locked, RemovedWaiting},
    acme::{AcmeOverview, Consent, OrderedHost},
    administrators::{Administrator, AdministratorList},
    announcements::Announced,
    archives::{Archive, ArchiveLimits, ArchivePage, ArchivedMessage, DeletedArchive},
    blocklist::{BlockCheck, BlockResult, BlocklistEntry, BlocklistPage, SharedBlocklist, SharedBlocklists},
    certificates::{
        CertificateInfo, CertificateList, DeletedCertificates, FailedServer, HostCertificate, InstalledCertificate,
        SigningRequest,
    },
    cluster::{Cache, CacheList, Cluster, Node, NodeList, Refused, Slow, SlowCause, State},
    components::{Component, ComponentList, ComponentSecret},
    destroyed_rooms::{DestroyedRoom, DestroyedRoomPage},
    devices::{Device, DeviceList, RevokedDevice},
    directories::{Directory, DirectoryList, FoundInDirectory},
    files::{File, FilePage},
    groups::{Group, GroupPage, Sharing, Shown},
    history::{ChangePage, PropertyChange},
    hosts::{DeletedHost, Host, HostList},
    invitations::{CreatedInvitation, Invitation, InvitationFor, InvitationPage},
    lockouts::{GuessedAccount, Lockout, LockoutKind, LockoutList},
    logs::{LogLine, LogPage},
    mail::SentPasswordLink,
    members::{AddedMembers, Member, MemberPage, RefusedMember},
    properties::{Property, PropertyList, PropertySource, PropertyValue},
    published::{Published, PublishedItems, PublishedPage},
    published_nodes::{PublishedAffiliation, PublishedItem, PublishedItemPage, PublishedPeople, Subscriber},
    registrations::{AccountOrigin, DeletedAccount, DeletedAccountPage, Registration, RegistrationPage},
    reports::{Report, ReportPage},
    room_administrators::RoomAdministrators,
    room_archives::RoomArchive,
    room_groups::{RoomGroup, RoomGroupList},
    room_people::{Affiliated, Affiliation, AffiliationPage, Occupant, OccupantList},
    room_visits::{Visit, VisitPage},
    rooms::{Room, RoomPage, RoomSetting, RoomSettings},
    s2s::{ClosedConnections, ConnectionState, ConnectionTest, DomainProof, RemoteConnection, RemoteConnectionList},
    search::FoundAccounts,
    senders::{Sender, SenderList},
    server::{Certificate, Listener, NotReady, Server},
    sessions::{Session, SessionPage, Silent},
    statistics::{HostDay, HostStatistics},
    strangers::{
        DiscardedMessages, HeldMessage, HeldMessages, HeldSender, ReleasedMessages, StrangerPolicy, Strangers,
    },
    tokens::{CreatedToken, Token, TokenList},
    traces::{MessageTrace, MessageTraces, TraceGap, TraceStep},
    transfer::{ImportResult, OmittedData, RecordPage, RefusedAccount},
    warnings::{Warning, WarningList},
};
pub use routes::{PUBLIC, RouteInfo, table};
pub use types::{Closed, RoleName, Severity, Time, path_of, query_of};

/// Clients that a listener accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenerScope {
    /// Only clients on this machine: without TLS, tokens must not cross the network.
    ThisMachine,
    /// Clients on any machine.
    Anywhere,
    /// Users of this machine who could change the server's files themselves. The caller of [`LocalApi`] has checked
    /// this, and names the user of each request. No token is needed.
    ControlSocket,
}

impl ListenerScope {
    /// Maximum size of a request body in bytes. Over the network it is enough for the longest property value with every
    /// character escaped; on the control socket, for the largest document that can be imported.
    pub(crate) fn body_bytes_max(self) -> usize {
        match self {
            Self::ThisMachine | Self::Anywhere => 256 * 1024,
            Self::ControlSocket => 80 * 1024 * 1024,
        }
    }

    /// Longer than any route needs; the slowest ones wait for other nodes or for the database. The command line has its
    /// own timeout, and none while no server runs: its process then does the work itself.
    pub(crate) fn request_timeout(self) -> Duration {
        match self {
            Self::ThisMachine | Self::Anywhere => Duration::from_secs(20),
            Self::ControlSocket => Duration::MAX,
        }
    }
}

/// State shared by all handlers. Keep it small: each route has several copies.
#[derive(Clone)]
pub(crate) struct Api {
    services: Arc<Services>,
    scope: ListenerScope,
    /// Changes in progress.
    changes: TaskTracker,
}

/// Path prefix of [`router`].
pub const PREFIX: &str = "/api";

/// Builds the API's router, to be nested at [`PREFIX`]. A change is a task of `changes`, because it goes on when its
/// client disconnects. Wait for these tasks before the database closes.
pub fn router(services: Services, scope: ListenerScope, changes: &TaskTracker) -> Router {
    let api = Api {
        services: Arc::new(services),
        scope,
        changes: changes.clone(),
    };
    let all_routes = auth::require_caller(routes::protected(), &api).merge(routes::public());
    middleware::wrap(all_routes, &api)
}

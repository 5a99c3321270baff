//! Ad-Hoc Commands (XEP-0050) and Service Administration (XEP-0133).
//!
//! Administrators can manage the server from an XMPP client, with the same operations and permissions as in the admin
//! console. Group administrators can add and remove members. Any user can invite contacts (XEP-0401) and choose how
//! messages from strangers are handled.
//!
//! The crate root resolves the caller's permissions and handles command discovery. Most modules implement commands as a
//! pair of functions: one builds the data form to fill in, and the other passes the submitted values to an operation
//! from the `ops` crate. The exceptions are:
//!
//! - `table` declares the commands.
//! - `engine` executes their steps, and `running` holds the state between steps.
//! - `two_factor` enforces two-factor authentication (2FA).
//! - `fields` contains helpers for building and parsing forms.

mod accounts;
mod administrators;
mod announcements;
mod domains;
mod engine;
mod fields;
mod greetings;
mod groups;
mod invitations;
mod lists;
mod online;
mod properties;
mod rooms;
mod roster;
mod running;
mod shutdown;
mod strangers;
mod table;
mod two_factor;

use std::sync::Arc;

use logins::Logins;
use ops::{Actor, Operation, OpsError, Role, Services};
use parking_lot::RwLock;
use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::disco::{Identity, Info, Item, Items},
};
use router::{Context, Feature, IqPayload, IqResult, IqTarget, Request, Session, Xep, async_trait};

use running::RunningCommands;
use table::Command;
use two_factor::VerifiedSessions;

/// Router feature that lists and executes ad-hoc commands.
#[derive(Default)]
pub struct Commands {
    /// Set after startup to break a dependency cycle: `ops` needs the router, which is built from the features.
    services: RwLock<Option<Arc<Services>>>,
    running: RunningCommands,
    verified_sessions: VerifiedSessions,
}

/// The sender of a command, and the permissions it runs with.
#[derive(Clone)]
struct Caller {
    services: Arc<Services>,
    actor: Actor,
    /// Identifies the sender's XMPP session (see `Session::generation`).
    session_generation: u64,
    /// JID the command was addressed to: a host or the sender's own account.
    target: Jid,
    /// Domainpart of the target JID.
    host: String,
}

impl Caller {
    /// Runs an operation on behalf of the sender.
    async fn call<O: Operation>(&self, request: O) -> Result<O::Output, OpsError> {
        self.services.call(&self.actor, request).await
    }
}

impl Commands {
    /// Starts accepting commands. Until this is called, they fail with `forbidden`.
    pub fn serve(&self, services: Arc<Services>) {
        *self.services.write() = Some(services);
    }

    /// Stops accepting commands and drops the services, breaking the reference cycle that keeps the router alive.
    pub fn stop(&self) {
        *self.services.write() = None;
    }

    /// Resolves the sender's current permissions. Unauthorized senders get the same error regardless of the request.
    async fn caller(&self, request: &Request) -> Result<Caller, StanzaError> {
        let services = self.services.read().clone();
        let (Some(session), Some(services)) = (&request.sender_session, &services) else {
            return Err(Condition::Forbidden.into());
        };
        if session.account.is_anonymous {
            return Err(Condition::Forbidden.into());
        }

        let address = session.address().ip();
        let actor = services.administrator_actor(&session.account.jid, address).await;
        // RFC 6120 §10.3.3: a stanza without `to` is handled on behalf of the sender's account.
        let target = request.stanza.to.clone().unwrap_or_else(|| session.account.jid.clone());
        // A delegated session logged in with a device password or an identity provider's token. Those credentials grant
        // chat access only, so any server role that the account holds is ignored.
        let actor = match actor.map_err(|error| to_stanza_error(&error))? {
            Some(actor) if !session.client.is_delegated() => {
                let allowed = services.subsystem::<Logins>().check_ip(&actor);
                allowed.map_err(|error| to_stanza_error(&error))?;
                actor
            }
            _ => user_actor(services, session, &target).await?,
        };

        Ok(Caller {
            services: services.clone(),
            actor,
            session_generation: session.generation,
            host: target.domain().to_owned(),
            target,
        })
    }
}

/// Builds the actor for a user who has no server role. Group administrators may address commands to their host or their
/// own account; other users may only address their host.
async fn user_actor(services: &Services, session: &Session, target: &Jid) -> Result<Actor, StanzaError> {
    let jid = session.account.jid.to_bare();
    let groups = services
        .administered_groups(&jid)
        .await
        .map_err(|error| to_stanza_error(&error))?;
    let role = match (groups.is_empty(), target.local()) {
        _ if jid.domain() != target.domain() => return Err(Condition::Forbidden.into()),
        (false, _) => Role::GroupAdmin,
        (true, None) => Role::User,
        (true, Some(_)) => return Err(Condition::Forbidden.into()),
    };
    Ok(Actor::Account {
        jid,
        role,
        address: Some(session.address().ip()),
    })
}

#[async_trait]
impl Feature for Commands {
    fn name(&self) -> &'static str {
        "commands"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(50, "1.3.0"), Xep(133, "1.3.1"), Xep(401, "0.6.0")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::Host, "command", ns::COMMANDS),
            (IqTarget::OwnAccount, "command", ns::COMMANDS),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        let caller = self.caller(request).await?;
        if !request.is_set() {
            return Err(StanzaError::with_text(
                Condition::BadRequest,
                "invalid IQ type for this payload",
            ));
        }
        engine::run(&self.running, &self.verified_sessions, caller, request).await
    }

    /// Handles discovery of the command list (XEP-0050 §2.2) and of individual commands (§2.3).
    async fn handle_disco_node(&self, node: &str, request: &Request) -> Option<IqResult> {
        let is_ours = node == ns::COMMANDS || table::find(node).is_some();
        if request.to == IqTarget::AnyAccount || !is_ours {
            return None;
        }
        let caller = self.caller(request).await;
        Some(if request.payload.is("query", ns::DISCO_ITEMS) {
            disco_items(node, &caller)
        } else {
            caller.and_then(|caller| disco_info(node, &caller))
        })
    }

    async fn session_ended(&self, _cx: &Context, session: &Arc<Session>) {
        self.running.remove_client(&session.jid);
        self.verified_sessions.remove(session.generation);
    }
}

/// Lists the commands the caller may run. Unauthorized senders get an empty list.
fn disco_items(node: &str, caller: &Result<Caller, StanzaError>) -> IqResult {
    let items = match caller {
        Ok(caller) if node == ns::COMMANDS => allowed_command_items(caller),
        Err(error) if error.condition != Condition::Forbidden => return Err(error.clone()),
        _ => Vec::new(),
    };
    let items = Items {
        node: Some(node.to_owned()),
        items,
    };
    Ok(Some(items.to_element()))
}

fn disco_info(node: &str, caller: &Caller) -> IqResult {
    let info = match table::find(node) {
        Some(command) if command.permission.allows(caller.actor.role()) => command_info(command),
        Some(_) => return Err(Condition::Forbidden.into()),
        None => Info {
            identities: vec![automation_identity("command-list", None)],
            ..Info::default()
        },
    };
    let info = Info {
        node: Some(node.to_owned()),
        ..info
    };
    Ok(Some(info.to_element()))
}

fn automation_identity(kind: &str, name: Option<&str>) -> Identity {
    Identity {
        category: "automation".to_owned(),
        kind: kind.to_owned(),
        lang: None,
        name: name.map(str::to_owned),
    }
}

fn allowed_command_items(caller: &Caller) -> Vec<Item> {
    let allowed = table::COMMANDS
        .iter()
        .filter(|command| command.permission.allows(caller.actor.role()));
    allowed
        .map(|command| Item {
            jid: caller.target.clone(),
            node: Some(command.node.to_owned()),
            name: Some(command.name.to_owned()),
        })
        .collect()
}

fn command_info(command: &Command) -> Info {
    Info {
        identities: vec![automation_identity("command-node", Some(command.name))],
        features: vec![ns::COMMANDS.to_owned(), ns::DATA_FORMS.to_owned()],
        ..Info::default()
    }
}

/// Converts an error that aborts a command into a stanza error.
fn to_stanza_error(error: &OpsError) -> StanzaError {
    let condition = match error {
        OpsError::PermissionDenied { .. } | OpsError::AddressNotAllowed(_) | OpsError::SecondFactorRequired => {
            Condition::Forbidden
        }
        error if error.is_unavailable() => {
            tracing::error!(target: "commands", %error, "ad-hoc command failed");
            return StanzaError::with_text(Condition::InternalServerError, "the database is unavailable");
        }
        _ => Condition::NotAcceptable,
    };
    StanzaError::with_text(condition, error.to_string())
}

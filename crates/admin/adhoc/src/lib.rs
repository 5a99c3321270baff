//! XEP-0050: Ad-Hoc Commands, and XEP-0133: Service Administration. Administrators manage the server from their chat
//! client, with the same operations and the same permissions as in the console. Administrators of a group add
//! and remove its members. All users can invite contacts (XEP-0401), and decide about the messages of strangers.
//!
//! | to find | look in |
//! |---|---|
//! | permissions, and the list of commands | this file |
//! | the table of commands | `table` |
//! | steps of a command, and its state between them | `engine`, `running` |
//! | second factors | `proofs` |
//! | the commands themselves | all others |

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
mod proofs;
mod properties;
mod rooms;
mod roster;
mod running;
mod shutdown;
mod strangers;
mod table;

use std::sync::Arc;

use logins::Logins;
use ops::{Actor, Operation, OpsError, Role, Services};
use parking_lot::RwLock;
use protocol::{
    Condition, Jid, StanzaError, ns,
    xep::disco::{Identity, Info, Item, Items},
};
use router::{Answer, Context, Feature, IqPayload, Request, Session, To, Xep, async_trait};

use proofs::Proofs;
use running::Running;
use table::Command;

/// The feature that runs commands.
#[derive(Default)]
pub struct Commands {
    /// Set after the start, because `ops` needs the router, which needs all features first.
    services: RwLock<Option<Arc<Services>>>,
    running: Running,
    proofs: Proofs,
}

/// The sender of a command, with its permissions.
#[derive(Clone)]
struct Caller {
    services: Arc<Services>,
    actor: Actor,
    /// Number of the chat session.
    session: u64,
    /// The address that the command was sent to: a host, or the sender's own account.
    at: Jid,
    /// Domain of that address.
    host: String,
}

impl Caller {
    /// Runs an operation for the sender.
    async fn call<O: Operation>(&self, request: O) -> Result<O::Output, OpsError> {
        self.services.call(&self.actor, request).await
    }
}

impl Commands {
    /// Enables the commands.
    pub fn serve(&self, services: Arc<Services>) {
        *self.services.write() = Some(services);
    }

    /// Disables the commands. Their services refer to the router, so its memory cannot be freed before this.
    pub fn stop(&self) {
        *self.services.write() = None;
    }

    /// The sender of the request with its current permissions. Senders without any get the same error for every
    /// request.
    async fn caller(&self, request: &Request) -> Result<Caller, StanzaError> {
        let services = self.services.read().clone();
        let (Some(session), Some(services)) = (&request.sender, &services) else {
            return Err(Condition::Forbidden.into());
        };
        if session.account.is_anonymous {
            return Err(Condition::Forbidden.into());
        }
        let address = session.address().ip();
        let actor = services.administrator(&session.account.jid, address).await;
        // RFC 6120 §10.3.3: without a recipient, it is for the sender's own account.
        let at = request.stanza.to.clone().unwrap_or_else(|| session.account.jid.clone());
        // A device password and the token of an issuer are for chat only.
        let actor = match actor
            .map_err(|error| failed(&error))?
            .filter(|_| !session.client.is_delegated())
        {
            Some(actor) => {
                let allowed = services.subsystem::<Logins>().check_address(&actor);
                allowed.map_err(|error| failed(&error))?;
                actor
            }
            None => user(services, session, &at).await?,
        };
        Ok(Caller {
            services: services.clone(),
            actor,
            session: session.generation,
            host: at.domain().to_owned(),
            at,
        })
    }
}

/// A user without a role on the server. Some administer groups of their host. The others find their commands only at
/// the host, not at their own account.
async fn user(services: &Services, session: &Session, at: &Jid) -> Result<Actor, StanzaError> {
    let jid = session.account.jid.to_bare();
    let groups = services
        .administered_groups(&jid)
        .await
        .map_err(|error| failed(&error))?;
    let role = match (groups.is_empty(), at.local()) {
        _ if jid.domain() != at.domain() => return Err(Condition::Forbidden.into()),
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

    fn answers(&self) -> &'static [IqPayload] {
        &[
            (To::Host, "command", ns::COMMANDS),
            (To::OwnAccount, "command", ns::COMMANDS),
        ]
    }

    async fn answer(&self, request: &Request) -> Answer {
        let caller = self.caller(request).await?;
        if !request.is_set() {
            return Err(StanzaError::with_text(
                Condition::BadRequest,
                "the IQ has the wrong type for its payload",
            ));
        }
        engine::run(&self.running, &self.proofs, caller, request).await
    }

    /// XEP-0050 §2.2, §2.3: the list of commands, and information about one command.
    async fn answer_node(&self, node: &str, request: &Request) -> Option<Answer> {
        let is_ours = node == ns::COMMANDS || table::find(node).is_some();
        if request.to == To::AnyAccount || !is_ours {
            return None;
        }
        let caller = self.caller(request).await;
        Some(if request.payload.is("query", ns::DISCO_ITEMS) {
            list(node, &caller)
        } else {
            caller.and_then(|caller| info(node, &caller))
        })
    }

    async fn session_ended(&self, _cx: &Context, session: &Arc<Session>) {
        self.running.remove_client(&session.jid);
        self.proofs.remove(session.generation);
    }
}

/// The commands that the caller may run. Other users get an empty list.
fn list(node: &str, caller: &Result<Caller, StanzaError>) -> Answer {
    let items = match caller {
        Ok(caller) if node == ns::COMMANDS => items(caller),
        Err(error) if error.condition != Condition::Forbidden => return Err(error.clone()),
        _ => Vec::new(),
    };
    let items = Items {
        node: Some(node.to_owned()),
        items,
    };
    Ok(Some(items.to_element()))
}

fn info(node: &str, caller: &Caller) -> Answer {
    let info = match table::find(node) {
        Some(command) if command.needs.allows(caller.actor.role()) => command_info(command),
        Some(_) => return Err(Condition::Forbidden.into()),
        None => Info {
            identities: vec![automation("command-list", None)],
            ..Info::default()
        },
    };
    let info = Info {
        node: Some(node.to_owned()),
        ..info
    };
    Ok(Some(info.to_element()))
}

fn automation(kind: &str, name: Option<&str>) -> Identity {
    Identity {
        category: "automation".to_owned(),
        kind: kind.to_owned(),
        lang: None,
        name: name.map(str::to_owned),
    }
}

fn items(caller: &Caller) -> Vec<Item> {
    let allowed = table::COMMANDS
        .iter()
        .filter(|command| command.needs.allows(caller.actor.role()));
    allowed
        .map(|command| Item {
            jid: caller.at.clone(),
            node: Some(command.node.to_owned()),
            name: Some(command.name.to_owned()),
        })
        .collect()
}

fn command_info(command: &Command) -> Info {
    Info {
        identities: vec![automation("command-node", Some(command.name))],
        features: vec![ns::COMMANDS.to_owned(), ns::DATA_FORMS.to_owned()],
        ..Info::default()
    }
}

/// Converts an error that ends the command into a stanza error.
fn failed(error: &OpsError) -> StanzaError {
    let condition = match error {
        OpsError::Denied { .. } | OpsError::AddressNotAllowed(_) | OpsError::SecondFactorRequired => {
            Condition::Forbidden
        }
        error if error.is_unavailable() => {
            tracing::error!(target: "commands", %error, "a command failed");
            return StanzaError::with_text(Condition::InternalServerError, "the database does not answer");
        }
        _ => Condition::NotAcceptable,
    };
    StanzaError::with_text(condition, error.to_string())
}

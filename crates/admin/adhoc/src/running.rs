//! State of in-progress commands between steps. Entries are bounded in number, expire when idle, and are accessible
//! only to the client that started the command.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use protocol::{Jid, StanzaError, xep::commands, xep::data_forms::Form};

/// Maximum number of in-progress commands, set far above normal administrative use.
const MAX_COMMANDS: usize = 256;
/// Maximum number of in-progress commands per client. Starting another evicts the client's oldest.
const MAX_COMMANDS_PER_CLIENT: usize = 4;
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// In-progress commands, keyed by XEP-0050 session ID.
#[derive(Default)]
pub(super) struct RunningCommands {
    commands: Mutex<HashMap<String, RunningCommand>>,
}

#[derive(Clone)]
pub(super) struct RunningCommand {
    /// Full JID of the client.
    pub(super) client: Jid,
    /// XEP-0050 node that identifies the command.
    pub(super) node: &'static str,
    /// The forms submitted so far.
    pub(super) forms: Vec<Form>,
    /// Whether the current form is the 2FA prompt and no valid code has been submitted yet.
    pub(super) is_code_required: bool,
    last_active_at: Instant,
}

impl RunningCommand {
    pub(super) fn new(client: Jid, node: &'static str) -> Self {
        Self {
            client,
            node,
            forms: Vec::new(),
            is_code_required: false,
            last_active_at: Instant::now(),
        }
    }

    /// Returns whether any user may run this command. Such commands are evicted first, so that users cannot displace an
    /// administrator's command.
    fn is_unprivileged(&self) -> bool {
        crate::table::find(self.node).is_some_and(|command| command.permission == ops::Permission::AnyAccount)
    }
}

impl RunningCommands {
    /// Removes and returns a command's state for its next step. `client` and `node` must match the initial request.
    ///
    /// # Errors
    /// Fails if there is no matching command or it has expired.
    pub(super) fn take(&self, id: &str, client: &Jid, node: &str) -> Result<RunningCommand, StanzaError> {
        self.take_at(id, client, node, Instant::now())
    }

    fn take_at(&self, id: &str, client: &Jid, node: &str, now: Instant) -> Result<RunningCommand, StanzaError> {
        let mut commands = self.commands.lock();
        let is_match = |command: &RunningCommand| command.client == *client && command.node == node;
        if !commands.get(id).is_some_and(is_match) {
            return Err(commands::bad_command_request("bad-sessionid"));
        }
        let command = commands
            .remove(id)
            .ok_or_else(|| commands::bad_command_request("bad-sessionid"))?;
        if now.duration_since(command.last_active_at) > IDLE_TIMEOUT {
            return Err(commands::expired());
        }
        Ok(command)
    }

    /// Stores a command until its next step.
    pub(super) fn store(&self, id: String, command: RunningCommand) {
        self.store_at(id, command, Instant::now());
    }

    fn store_at(&self, id: String, command: RunningCommand, now: Instant) {
        let mut commands = self.commands.lock();
        let for_client = |commands: &HashMap<String, RunningCommand>| {
            let for_client = commands.iter().filter(|(_, other)| other.client == command.client);
            let oldest = for_client
                .clone()
                .min_by_key(|(_, other)| other.last_active_at)
                .map(|(id, _)| id.clone());
            (for_client.count(), oldest)
        };
        if let (MAX_COMMANDS_PER_CLIENT.., Some(oldest)) = for_client(&commands) {
            commands.remove(&oldest);
        }

        if commands.len() >= MAX_COMMANDS {
            commands.retain(|_, other| now.duration_since(other.last_active_at) <= IDLE_TIMEOUT);
        }
        if commands.len() >= MAX_COMMANDS
            && let Some(oldest) = commands
                .iter()
                .min_by_key(|(_, other)| (!other.is_unprivileged(), other.last_active_at))
                .map(|(id, _)| id.clone())
        {
            commands.remove(&oldest);
        }

        commands.insert(
            id,
            RunningCommand {
                last_active_at: now,
                ..command
            },
        );
    }

    /// Discards a disconnected client's commands.
    pub(super) fn remove_client(&self, client: &Jid) {
        self.commands.lock().retain(|_, command| command.client != *client);
    }
}

/// Generates an unguessable command session ID.
pub(super) fn new_id() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<16>())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn jid(text: &str) -> Jid {
        text.parse().unwrap()
    }

    #[test]
    fn only_initiator_can_continue_command_before_expiry() {
        let running = RunningCommands::default();
        let a = jid("a@x/1");
        let now = Instant::now();
        running.store_at("s".to_owned(), RunningCommand::new(a.clone(), "n"), now);
        for (id, client, node) in [
            ("t", "a@x/1", "n"),
            ("s", "a@x/2", "n"),
            ("s", "b@x/1", "n"),
            ("s", "a@x/1", "m"),
        ] {
            assert!(
                running.take_at(id, &jid(client), node, now).is_err(),
                "{id} {client} {node}"
            );
        }
        assert!(running.take_at("s", &a, "n", now + IDLE_TIMEOUT).is_ok());
        assert!(running.take_at("s", &a, "n", now).is_err(), "already taken");
        running.store_at("s".to_owned(), RunningCommand::new(a.clone(), "n"), now);
        let late = now + IDLE_TIMEOUT + Duration::from_secs(1);
        assert_eq!(running.take_at("s", &a, "n", late).err(), Some(commands::expired()));
    }

    #[test]
    fn users_cannot_evict_administrator_command() {
        let running = RunningCommands::default();
        let now = Instant::now();
        let admin = jid("chief@x/1");
        let node = "urn:hearth:commands#set-property";
        running.store_at("s".to_owned(), RunningCommand::new(admin.clone(), node), now);
        for number in 0..2 * MAX_COMMANDS {
            let command = RunningCommand::new(jid(&format!("b{number}@x/1")), "urn:hearth:commands#held");
            running.store_at(number.to_string(), command, now + Duration::from_secs(1));
        }
        assert!(running.take("s", &admin, node).is_ok());
    }

    #[test]
    fn running_commands_are_bounded() {
        let running = RunningCommands::default();
        let now = Instant::now();
        for number in 0..10 {
            let at = now + Duration::from_millis(number);
            running.store_at(number.to_string(), RunningCommand::new(jid("a@x/1"), "n"), at);
        }
        assert_eq!(running.commands.lock().len(), MAX_COMMANDS_PER_CLIENT);
        assert!(running.take("9", &jid("a@x/1"), "n").is_ok());
        for number in 0..2 * MAX_COMMANDS {
            running.store_at(
                number.to_string(),
                RunningCommand::new(jid(&format!("b{number}@x/1")), "n"),
                now,
            );
        }
        assert_eq!(running.commands.lock().len(), MAX_COMMANDS);
        running.remove_client(&jid(&format!("b{}@x/1", 2 * MAX_COMMANDS - 1)));
        assert_eq!(running.commands.lock().len(), MAX_COMMANDS - 1);
    }
}

//! Second factors. A chat session needs only a password, so a command of an administrator asks for the code before it
//! shows or changes anything, as the console does. A correct code is remembered for the session for some time.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use logins::{LoginError, Logins};
use ops::{Needs, OpsError, Role};
use parking_lot::Mutex;
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{Caller, table::Command};

/// Name of the field for the code. It is not in XEP-0133.
const CODE: &str = "code";
/// Maximum number of sessions with a confirmed code. The oldest one is forgotten and asked again.
const SESSIONS_MAX: usize = 1_000;

/// Times of the last correct codes, by the numbers of the sessions.
#[derive(Default)]
pub(super) struct Proofs(Mutex<HashMap<u64, Instant>>);

impl Proofs {
    /// Whether the command has to ask for a code first.
    ///
    /// # Errors
    /// If the administrator has no second factor although everyone needs one, or the database fails.
    pub(super) async fn is_code_due(&self, caller: &Caller, command: &Command) -> Result<bool, OpsError> {
        // Ordinary users have no login at the console, and no second factor.
        if matches!(command.needs, Needs::Account) || matches!(caller.actor.role(), Role::GroupAdmin | Role::User) {
            return Ok(false);
        }
        let logins = caller.services.subsystem::<Logins>();
        Ok(logins.needs_code(&caller.actor).await? && !self.is_fresh(caller.session, logins.proof_lasts()))
    }

    /// Checks the code in a submitted form, and remembers it for the session.
    ///
    /// # Errors
    /// If the code is wrong, or there were too many attempts.
    pub(super) async fn check(&self, caller: &Caller, form: &Form) -> Result<(), LoginError> {
        let code = form.get(CODE).unwrap_or_default();
        caller
            .services
            .subsystem::<Logins>()
            .confirm_code(&caller.actor, code)
            .await?;
        self.add(caller.session, Instant::now());
        Ok(())
    }

    /// Removes a session that has ended.
    pub(super) fn remove(&self, session: u64) {
        self.0.lock().remove(&session);
    }

    fn is_fresh(&self, session: u64, lasts: Duration) -> bool {
        let proofs = self.0.lock();
        proofs.get(&session).is_some_and(|at| at.elapsed() < lasts)
    }

    fn add(&self, session: u64, now: Instant) {
        let mut proofs = self.0.lock();
        if proofs.len() >= SESSIONS_MAX
            && let Some(oldest) = proofs.iter().min_by_key(|(_, at)| **at).map(|(session, _)| *session)
        {
            proofs.remove(&oldest);
        }
        proofs.insert(session, now);
    }
}

/// Whether a submitted form has no other answers than the code.
pub(super) fn has_only_code(form: &Form) -> bool {
    let mut names = form.fields.iter().filter_map(|field| field.var.as_deref());
    names.all(|name| name == CODE || name == "FORM_TYPE")
}

/// The field for the code.
pub(super) fn code_field() -> Field {
    Field::new(CODE, FieldKind::TextSingle)
        .label("Code from your app, or a recovery code")
        .required()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_remembered_for_its_session_and_time() {
        let (proofs, now) = (Proofs::default(), Instant::now());
        let hour = Duration::from_secs(3600);
        proofs.add(1, now);
        assert!(proofs.is_fresh(1, hour) && !proofs.is_fresh(2, hour));
        assert!(!proofs.is_fresh(1, Duration::ZERO), "each time");
        proofs.remove(1);
        assert!(!proofs.is_fresh(1, hour));
        for session in 0..=SESSIONS_MAX as u64 {
            proofs.add(session, now + Duration::from_millis(session));
        }
        assert_eq!(proofs.0.lock().len(), SESSIONS_MAX);
        assert!(!proofs.is_fresh(0, hour) && proofs.is_fresh(1, hour));
    }
}

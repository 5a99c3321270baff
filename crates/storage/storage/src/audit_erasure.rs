//! Erases a deleted account's JID from the details of audit log entries, and from the `invited_by` column of the
//! accounts that it invited.
//!
//! When an account or its host is deleted, the JID is redacted wherever another action mentions it, for example as a
//! new group member or contact. The entries themselves are kept, including actor and target, because recording those is
//! the purpose of the audit log.

use crate::StorageError;
use crate::db::{Db, Sql, args, audit_scope};

/// Replacement for an erased JID.
pub(crate) const PLACEHOLDER: &str = "(a deleted account)";

/// Number of entries read per query.
const BATCH_SIZE: i64 = 500;

macro_rules! page {
    ($find:literal) => {
        concat!(
            "SELECT id, value_before, value_after, outcome FROM audit_log WHERE id > ? AND (",
            $find,
            "COALESCE(value_before, ''), ?) > 0 OR ",
            $find,
            "COALESCE(value_after, ''), ?) > 0 OR ",
            $find,
            "COALESCE(outcome, ''), ?) > 0) ORDER BY id LIMIT ?"
        )
    };
}

macro_rules! invited {
    ($find:literal) => {
        concat!(
            "SELECT account_id, invited_by FROM account_origins WHERE ",
            $find,
            "invited_by, ?) > 0"
        )
    };
}

/// Erases a normalized bare JID. Passing `@domain` erases every JID on that domain.
pub(crate) async fn erase(db: &Db, jid: &str) -> Result<(), StorageError> {
    erase_details(db, jid).await?;
    Box::pin(erase_inviter(db, jid)).await
}

/// Erases the JID from the `invited_by` column. That column holds either the inviter's JID, or the name of an API token
/// together with its owner's JID.
async fn erase_inviter(db: &Db, jid: &str) -> Result<(), StorageError> {
    const INVITED: Sql = Sql::per_dialect(invited!("instr("), invited!("strpos("), invited!("INSTR("));
    const SET: &str = "UPDATE account_origins SET invited_by = ? WHERE account_id = ?";
    for row in db.rows(INVITED, args![jid]).await? {
        let account = row.int(0)?;
        let inviter = row.text(1)?;
        let erased = redact_jid(&inviter, jid);
        if erased != inviter {
            db.execute(SET, args![erased.as_str(), account]).await?;
        }
    }
    Ok(())
}

async fn erase_details(db: &Db, jid: &str) -> Result<(), StorageError> {
    const PAGE: Sql = Sql::per_dialect(page!("instr("), page!("strpos("), page!("INSTR("));
    const VALUES: &str = "UPDATE audit_log SET value_before = ?, value_after = ? WHERE id = ?";
    // Compare-and-swap, because the action may still be running and store its outcome concurrently.
    const OUTCOME: &str = "UPDATE audit_log SET outcome = ? WHERE id = ? AND outcome = ?";
    // Edits to the audit log must not mark the current action's entry as changed.
    audit_scope::without_entry(async {
        let mut after = i64::MIN;
        loop {
            let values = args![after, jid, jid, jid, BATCH_SIZE];
            let rows = db.rows(PAGE, values).await?;
            let Some(last) = rows.last() else { return Ok(()) };
            after = last.int(0)?;
            for row in &rows {
                let id = row.int(0)?;
                let values = [row.maybe_text(1)?, row.maybe_text(2)?];
                let [old_value, new_value] = values.map(|text| text.map(|text| redact_jid(&text, jid)));
                db.execute(VALUES, args![old_value.as_deref(), new_value.as_deref(), id])
                    .await?;
                if let Some(outcome) = row.maybe_text(3)? {
                    let redacted = redact_jid(&outcome, jid);
                    db.execute(OUTCOME, args![redacted.as_str(), id, outcome.as_str()])
                        .await?;
                }
            }
        }
    })
    .await
}

/// Replaces each occurrence of the JID in `text` with the placeholder, unless it is part of a longer JID. For
/// `@domain`, the preceding localpart is replaced as well.
fn redact_jid(text: &str, jid: &str) -> String {
    let is_domain = jid.starts_with('@');
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(position) = rest.find(jid) {
        let (before, from) = rest.split_at(position);
        let after = &from[jid.len()..];
        result.push_str(before);
        let name = result
            .chars()
            .rev()
            .take_while(|character| is_localpart_character(*character));
        let name_bytes: usize = name.map(char::len_utf8).sum();
        // A bare JID must not be preceded by further localpart characters, whereas `@domain` must be.
        if (name_bytes > 0) == is_domain && !domain_continues(after) {
            result.truncate(result.len() - name_bytes);
            result.push_str(PLACEHOLDER);
        } else {
            result.push_str(jid);
        }
        rest = after;
    }
    result.push_str(rest);
    result
}

/// Returns `true` if `character` counts as part of a localpart. RFC 7622 §3.3.1 allows nearly everything that is not
/// excluded here.
fn is_localpart_character(character: char) -> bool {
    !character.is_whitespace() && !"\"&'/:<>@()[],;=".contains(character)
}

/// Returns `true` if `after` extends the matched domain into a longer one, as `-2.org` would.
fn domain_continues(after: &str) -> bool {
    let mut characters = after.chars();
    match characters.next() {
        Some('.') => characters.next().is_some_and(char::is_alphanumeric),
        Some(character) => character.is_alphanumeric() || character == '-',
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{PLACEHOLDER, redact_jid};

    #[test]
    fn only_whole_jids_are_redacted() {
        let expand = |text: &str| text.replace('#', PLACEHOLDER);
        for (text, expected) in [
            ("eve@x.test", "#"),
            (
                "refused: there is no account eve@x.test",
                "refused: there is no account #",
            ),
            ("eve@x.test as \"Eve\" in A", "# as \"Eve\" in A"),
            ("<eve@x.test>, eve@x.test/phone.", "<#>, #/phone."),
            ("with eve@x.test.", "with #."),
            ("steve@x.test", "steve@x.test"),
            ("ann.eve@x.test", "ann.eve@x.test"),
            ("eve@x.test.org", "eve@x.test.org"),
            ("eve@x.test-2.org", "eve@x.test-2.org"),
            ("eve@x.testing", "eve@x.testing"),
            ("eve@x.test,eve@x.test", "#,#"),
            ("", ""),
        ] {
            assert_eq!(redact_jid(text, "eve@x.test"), expand(expected), "{text}");
        }
    }

    #[test]
    fn domain_pattern_redacts_only_jids_on_that_domain() {
        let expand = |text: &str| text.replace('#', PLACEHOLDER);
        for (text, expected) in [
            (
                "eve@x.test, bob@y.test and ann@x.test/phone",
                "#, bob@y.test and #/phone",
            ),
            (
                "refused: there is no account é.v-e@x.test.",
                "refused: there is no account #.",
            ),
            ("eve@x.test.org", "eve@x.test.org"),
            ("eve@sub.x.test at x.test", "eve@sub.x.test at x.test"),
            ("nobody: @x.test", "nobody: @x.test"),
        ] {
            assert_eq!(redact_jid(text, "@x.test"), expand(expected), "{text}");
        }
    }
}

//! XEP-0424: Message Retraction. In the archive, a retracted message is replaced by a note that it was there.
//!
//! The sender's archive and the recipient's are separate. So each account looks for the message in its own.

use protocol::{Children, Stanza, ns, stream::ID_BYTES, xep::retraction};
use router::{Account, Context};
use storage::{ArchiveFilter, LogDirection, LogId, LogOwner, LogRow, PageEnd, StorageError};
use tokio::sync::Semaphore;

/// Retractions that wait for the database. Further ones change no archive.
const WAITING_MAX: usize = 200;
/// Messages of the conversation that are searched.
const SEARCHED_MAX: usize = 5000;
/// Rows of one database query. There are fewer if they are large; then fewer messages are searched.
const PAGE_ROWS: u32 = 100;

static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);
/// Retractions that are searched at the same time.
static SEARCHING: Semaphore = Semaphore::const_new(4);

/// A retraction in the archive of one account.
struct Retraction {
    owner: LogOwner,
    row: LogId,
    direction: LogDirection,
    /// ID of the retracted message, as its author has set it.
    target: String,
    /// The retraction without its children, which may be large.
    message: Stanza,
    /// Whether it is a private message in a chat room.
    is_in_room: bool,
}

/// Replaces the message that this one retracts, in a task of its own. `row` is the row of the retraction.
pub(super) fn apply(cx: &Context, account: &Account, message: &Stanza, row: LogId, direction: LogDirection) {
    // No message has a longer ID.
    let Some(target) = retraction::retracted_id(message).filter(|id| id.len() <= ID_BYTES) else {
        return;
    };
    let Ok(waiting) = WAITING.try_acquire() else {
        tracing::warn!(target: "archive", "too many messages are retracted at once; some stay in the archives");
        return;
    };
    let retraction = Retraction {
        owner: account.id.into(),
        row,
        direction,
        target,
        message: Stanza {
            children: Children::new(),
            ..message.clone()
        },
        is_in_room: message.has("x", ns::MUC_USER),
    };
    let context = cx.clone();
    cx.spawn(async move {
        let _searching = SEARCHING.acquire().await;
        if let Err(error) = retraction.run(&context).await {
            tracing::warn!(target: "archive", %error, "could not replace a retracted message");
        }
        drop(waiting);
    });
}

impl Retraction {
    async fn run(&self, cx: &Context) -> Result<(), StorageError> {
        let other = match self.direction {
            LogDirection::Received => &self.message.from,
            LogDirection::Sent => &self.message.to,
        };
        let Some(other) = other else { return Ok(()) };
        // Another node may still write the message.
        cx.complete_log().await?;
        let log = cx.storage().log();
        let mut filter = ArchiveFilter {
            before: Some(self.row),
            peer: Some(other.bare_str().to_owned()),
            // People in a room have one address with different resources.
            peer_resource: self.is_in_room.then(|| other.resource().unwrap_or_default().to_owned()),
            ..ArchiveFilter::default()
        };
        for _ in 0..SEARCHED_MAX / PAGE_ROWS as usize {
            let page = log
                .archived_page(self.owner, &filter, PageEnd::Newest, PAGE_ROWS)
                .await?;
            if let Some((id, original)) = page.rows.iter().rev().find_map(|row| self.find_in(row)) {
                let tombstone = retraction::tombstone(&original, &self.message, self.row.timestamp());
                let mut bytes = Vec::new();
                tombstone.write_standalone(&mut bytes);
                log.replace_archived(self.owner, id, &bytes).await?;
                break;
            }
            let Some(oldest) = page.next else { break };
            filter.before = Some(oldest);
        }
        Ok(())
    }

    /// The message of this row, if it is the retracted one.
    fn find_in(&self, row: &LogRow) -> Option<(LogId, Stanza)> {
        let message = Some(&row.stanza).filter(|_| row.direction == self.direction)?;
        let message = Stanza::parse(message).ok()?;
        (message.id.as_deref() == Some(self.target.as_str())).then_some((row.id, message))
    }
}

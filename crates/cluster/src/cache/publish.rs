//! Publishes a node's local cache entries to the cluster after it joins.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};

use super::Definition;
use super::backend::{CacheBackend, STANDALONE, UnpublishedEntries, owned_puts, shared_puts};
use crate::state::{Command, Expect, Outcome, Put};
use crate::{Membership, NodeId};

/// Maximum number of concurrent proposals. Lets the next batch accumulate while one is being sent.
const MAX_IN_FLIGHT: usize = 512;
/// Delay before retrying an unconfirmed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Publishes all entries, unless the membership ends first.
pub(super) async fn publish(backend: &CacheBackend, membership: &Arc<Membership>, definitions: &[Definition]) {
    let Some(unpublished) = backend.unpublished(membership) else {
        return;
    };
    let conflicts = AtomicU64::new(0);
    let counter = &conflicts;
    stream::iter(build_commands(&unpublished, membership, definitions))
        .for_each_concurrent(MAX_IN_FLIGHT, |command| async move {
            let is_own = matches!(&command, Command::Put(put) if put.entry.owner.is_some());
            let outcome = propose_with_retry(membership, command).await;
            if is_own && !matches!(outcome, Some(Outcome::Done) | None) {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        })
        .await;
    if membership.has_ended() {
        return;
    }
    backend.mark_published(membership);
    match conflicts.into_inner() {
        0 => {}
        entries => {
            tracing::info!(
                target: "cluster",
                entries,
                "dropped local cache entries whose keys were already owned by another node",
            );
        }
    }
}

async fn propose_with_retry(membership: &Membership, command: Command) -> Option<Outcome> {
    loop {
        match membership.propose(command.clone()).await {
            Ok(outcome) => return Some(outcome),
            Err(_) if membership.has_ended() => return None,
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Builds the commands that set each table's size limits and insert this node's entries, without overwriting existing
/// keys.
fn build_commands(
    unpublished: &UnpublishedEntries,
    membership: &Membership,
    definitions: &[Definition],
) -> Vec<Command> {
    let me = membership.me();
    let mut commands = Vec::new();
    for definition in definitions {
        if membership.with_state(|machine| machine.limits(definition.table.id)) != definition.limits {
            commands.push(Command::SetLimits(definition.table.id, definition.limits));
        }
        let puts = table_puts(unpublished, membership, me, definition);
        commands.extend(puts.into_iter().map(|put| {
            Command::Put(Put {
                expect: Expect::Vacant,
                ..put
            })
        }));
    }
    commands
}

fn table_puts(
    unpublished: &UnpublishedEntries,
    membership: &Membership,
    me: NodeId,
    definition: &Definition,
) -> Vec<Put> {
    let mut puts: Vec<Put> = owned_puts(&unpublished.machine, STANDALONE, definition.table.id, me).collect();
    puts.extend(owned_puts(
        &unpublished.machine,
        STANDALONE,
        Definition::lock_table_id(definition.table.id),
        me,
    ));
    // Skip the shared (ownerless) entries when rejoining the same Raft group. It has kept running in the meantime, and
    // our stale copy could resurrect entries that it has removed.
    if unpublished.previous_group != Some(membership.group()) {
        puts.extend(shared_puts(&unpublished.machine, definition.table.id));
    }
    puts
}

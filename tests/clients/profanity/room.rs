//! The MUC steps of the profanity story.

use anyhow::Result;

use super::Profanity;

pub(super) const ROOM: &str = "garden@conference.localhost";

/// Runs the steps: Juliet creates a room, then Romeo reads the history, replies, changes his nickname and is kicked.
pub(super) fn check(juliet: &mut Profanity, romeo: &mut Profanity) -> Result<()> {
    create(juliet)?;
    juliet.type_line("What is in a name?")?;
    juliet.expect_reply(&["What is in a name?"])?;
    romeo.type_line(&format!("/join {ROOM}"))?;
    romeo.expect("You have joined the room as romeo, role: participant")?;
    romeo.expect("juliet: What is in a name?")?;
    romeo.type_line("It is the east.")?;
    juliet.expect("romeo: It is the east.")?;
    romeo.type_line("/nick Montague")?;
    juliet.expect("romeo is now known as Montague")?;
    juliet.type_line("/kick Montague Enough!")?;
    romeo.expect("by juliet, reason: Enough!")
}

/// Creates the room and accepts the default configuration.
pub(super) fn create(owner: &mut Profanity) -> Result<()> {
    owner.type_line(&format!("/join {ROOM}"))?;
    owner.expect("Room locked, requires configuration.")?;
    owner.type_line("/room accept")?;
    owner.expect("Room unlocked.")?;
    owner.expect_reply(&["muc#owner"])
}

"""Juliet and Romeo join a room from different nodes. His node is killed, and he reconnects to hers."""

import asyncio
import os

from session import TIMEOUT_SECS, Failure, Session, step

ROOM, ROMEO = "garden@conference.localhost", "romeo@localhost"


async def say(juliet, text):
    """Send a groupchat message and wait for the room to reflect it."""
    juliet.send_message(mto=ROOM, mbody=text, mtype="groupchat")
    await juliet.expect_message(text)


async def expect_romeo(juliet, kind):
    """Wait for presence of the given type from Romeo's occupant JID."""
    place = f"{ROOM}/romeo"
    await juliet.expect(
        "groupchat_presence", lambda it: it["from"] == place and it["type"] == kind, what=f"{place} {kind}"
    )


async def story():
    juliet = Session("juliet", os.environ["JULIET_PASSWORD"])
    juliet.register_plugin("xep_0045")
    juliet.keep("groupchat_presence")
    rooms = juliet.plugin["xep_0045"]
    with step("talk in a room of another server"):
        await juliet.go_online()
        await rooms.join_muc_wait(ROOM, "juliet", timeout=TIMEOUT_SECS)
        people = sorted(rooms.get_roster(ROOM))
        if people != ["juliet", "romeo"]:
            raise Failure(f"the room shows {people}")
        await expect_romeo(juliet, "available")
        await juliet.expect_message("It is the east.")
        await say(juliet, "What is in a name?")
    with step("the other server is killed"):
        await expect_romeo(juliet, "unavailable")
        await say(juliet, "Wherefore art thou?")
        juliet.send_message(mto=ROMEO, mbody="Come back!", mtype="chat")
    with step("Romeo comes back"):
        await expect_romeo(juliet, "available")
        await juliet.expect_message("I take thee at thy word.")
        await juliet.log_out()


asyncio.run(story())

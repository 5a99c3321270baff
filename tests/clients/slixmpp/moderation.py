"""Message moderation (XEP-0425). slixmpp 1.8 uses the legacy protocol, and later versions the current one."""

import asyncio
import os

import slixmpp
from session import DOMAIN, HOST, PORT, TIMEOUT_SECS, Failure, Session, step

ROOM = slixmpp.JID(f"garden@conference.{DOMAIN}")


async def enter(name):
    """Log in over STARTTLS and join the room."""
    user = Session(name, os.environ[f"{name.upper()}_PASSWORD"])
    for plugin in ("xep_0045", "xep_0359", "xep_0425"):
        user.register_plugin(plugin)
    user.keep("moderated_message")
    if slixmpp.__version_info__ >= (1, 10):
        user.connect(HOST, PORT)
    else:
        user.connect((HOST, PORT))
    await user.expect("session_start", what="the session to start")
    await user.plugin["xep_0045"].join_muc_wait(ROOM, name, timeout=TIMEOUT_SECS)
    return user


async def story():
    with step(f"enter a room with slixmpp {slixmpp.__version__}"):
        juliet = await enter("juliet")
        form = juliet.plugin["xep_0004"].make_form()
        await juliet.plugin["xep_0045"].set_room_config(ROOM, form, timeout=TIMEOUT_SECS)
        romeo = await enter("romeo")

    with step("remove a message"):
        romeo.send_message(mto=ROOM, mbody="A plague on both!", mtype="groupchat")
        removed = (await juliet.expect_message("A plague on both!"))["stanza_id"]["id"]
        await juliet.plugin["xep_0425"].moderate(ROOM, removed, "Rude", timeout=TIMEOUT_SECS)
        notice = await romeo.expect("moderated_message", what="the notice")
        if removed not in str(notice) or notice["body"]:
            raise Failure(f"the notice lacks the id or has a fallback body: {notice}")

    with step("log out"):
        await juliet.log_out()
        await romeo.log_out()


asyncio.run(story())

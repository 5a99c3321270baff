"""Juliet discovers an external echo component (XEP-0114) and exchanges a message with it."""

import asyncio
import os

import slixmpp
from session import TIMEOUT_SECS, Failure, Session

DOMAIN = os.environ["COMPONENT_DOMAIN"]


class Echo(slixmpp.ComponentXMPP):
    """Echoes each chat message to its sender."""

    def __init__(self):
        host, port = os.environ["COMPONENT_ADDRESS"].rsplit(":", 1)
        super().__init__(DOMAIN, os.environ["COMPONENT_SECRET"], host, int(port))
        self.started = asyncio.Event()
        for plugin in ("xep_0030", "xep_0199"):
            self.register_plugin(plugin)
        self.add_event_handler("session_start", lambda _: self.started.set())
        self.add_event_handler("message", self.repeat)

    def repeat(self, message):
        """Reply from the JID that the message was addressed to."""
        if message["type"] == "chat":
            message.reply(message["body"]).send()


async def story():
    echo = Echo()
    echo.connect()
    await asyncio.wait_for(echo.started.wait(), TIMEOUT_SECS)

    juliet = Session("juliet", os.environ["JULIET_PASSWORD"])
    await juliet.go_online()
    disco = juliet.plugin["xep_0030"]
    found = await disco.get_items(jid="localhost", timeout=TIMEOUT_SECS)
    if DOMAIN not in [str(jid) for jid, _, _ in found["disco_items"]["items"]]:
        raise Failure(f"the server does not list the component: {found}")
    info = await disco.get_info(jid=DOMAIN, timeout=TIMEOUT_SECS)
    if "urn:xmpp:ping" not in info["disco_info"]["features"]:
        raise Failure(f"the component did not answer: {info}")

    anybody = f"anybody@{DOMAIN}"
    juliet.send_message(mto=anybody, mbody="Is there an echo? 🌹 <&>", mtype="chat")
    answer = await juliet.expect_message("Is there an echo? 🌹 <&>")
    if answer["from"].bare != anybody:
        raise Failure(f"the answer came from {answer['from']}")
    await juliet.log_out()
    echo.disconnect()


asyncio.run(story())

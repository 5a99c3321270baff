"""aioxmpp client wrapper that lets tests wait for incoming stanzas."""

import asyncio
import os
import sys
from contextlib import asynccontextmanager

import aioxmpp
import aioxmpp.connector
import aioxmpp.security_layer

DOMAIN = os.environ["XMPP_DOMAIN"]
ADDRESS = os.environ["XMPP_HOST"], int(os.environ["XMPP_PORT"])
DIRECT_TLS = os.environ["XMPP_SECURITY"] == "direct"

# Timeout for one step.
TIMEOUT_SECS = 60


class Failure(Exception):
    """An expected event did not happen."""


@asynccontextmanager
async def step(name):
    """Print the result of the step. Exit with status 1 if it failed."""
    timer = asyncio.get_running_loop().call_later(TIMEOUT_SECS, asyncio.current_task().cancel)
    try:
        yield
    except (Exception, asyncio.CancelledError) as failure:  # any exception means that the step failed
        print(f"failed: {name}: {failure!r}", flush=True)
        sys.exit(1)
    timer.cancel()
    print(f"ok: {name}", flush=True)


def check_equal(found, expected):
    """Raise Failure if the values differ."""
    if found != expected:
        raise Failure(f"expected {expected!r}, found {found!r}")


def trust_in_server():
    """A TLS context that trusts the server's certificate."""
    context = aioxmpp.security_layer.default_ssl_context()
    context.load_verify_locations(os.environ["XMPP_CERTIFICATE"])
    return context


class Session(aioxmpp.PresenceManagedClient):
    """A client that buffers incoming messages and presence."""

    def __init__(self, name, password=None):
        password = password or os.environ[f"{name.upper()}_PASSWORD"]
        connector = aioxmpp.connector.XMPPOverTLSConnector if DIRECT_TLS else aioxmpp.connector.STARTTLSConnector
        super().__init__(
            aioxmpp.JID.fromstr(f"{name}@{DOMAIN}/python"),
            aioxmpp.make_security_layer(password, ssl_context_factory=trust_in_server),
            override_peer=[(*ADDRESS, connector())],
            max_initial_attempts=1,
        )
        self.jid = self.local_jid.bare()
        self.roster = self.summon(aioxmpp.RosterClient)
        self._kept = []
        self._arrival = asyncio.Event()
        self._connection = self.connected()
        self.stream.app_inbound_message_filter.register(self._keep, 0)
        self.stream.app_inbound_presence_filter.register(self._keep, 0)

    def _keep(self, stanza):
        self._kept.append(stanza)
        self._arrival.set()
        return stanza

    async def go_online(self):
        """Log in, fetch the roster and wait for the server to echo initial presence."""
        await self._connection.__aenter__()
        await self.expect_presence(self, aioxmpp.PresenceType.AVAILABLE)
        return self

    async def log_out(self):
        """Close the stream and wait for the disconnect."""
        await self._connection.__aexit__(None, None, None)

    async def expect(self, wanted):
        """Wait for the first matching stanza and remove it from the buffer."""
        while True:
            for stanza in filter(wanted, self._kept):
                self._kept.remove(stanza)
                return stanza
            self._arrival.clear()
            await self._arrival.wait()

    async def expect_presence(self, sender, kind):
        """Wait for presence of the given type from the sender's account."""
        return await self.expect(lambda it: it.type_ is kind and it.from_.bare() == sender.jid)

    async def expect_message(self, body):
        """Wait for a message with the given body."""
        return await self.expect(lambda it: isinstance(it, aioxmpp.Message) and body in it.body.values())

    async def say(self, to, body):
        """Send a chat message."""
        message = aioxmpp.Message(aioxmpp.MessageType.CHAT, to=to)
        message.body[None] = body
        await self.send(message)

"""slixmpp client wrapper that lets tests wait for incoming stanzas."""

import asyncio
import os
import sys
from contextlib import contextmanager

import slixmpp

DOMAIN = os.environ["XMPP_DOMAIN"]
HOST = os.environ["XMPP_HOST"]
PORT = int(os.environ["XMPP_PORT"])
DIRECT_TLS = os.environ["XMPP_SECURITY"] == "direct"
CERTIFICATE = os.environ["XMPP_CERTIFICATE"]

# Timeout for one expected event.
TIMEOUT_SECS = 20


class Failure(Exception):
    """An expected event did not happen."""


@contextmanager
def step(name):
    """Print the result of the step. Exit with status 1 if it failed."""
    try:
        yield
    except Exception as failure:  # any exception means that the step failed
        print(f"failed: {name}: {type(failure).__name__}: {failure}", flush=True)
        sys.exit(1)
    print(f"ok: {name}", flush=True)


class Session(slixmpp.ClientXMPP):
    """A client that buffers incoming events and leaves subscription requests to the test."""

    def __init__(self, name, password):
        super().__init__(f"{name}@{DOMAIN}", password)
        self.enable_direct_tls = DIRECT_TLS
        self.enable_starttls = not DIRECT_TLS
        self.ca_certs = CERTIFICATE
        self.roster.auto_authorize = None
        self.roster.auto_subscribe = False
        self._kept = []
        self._arrival = asyncio.Event()
        for plugin in ("xep_0030", "xep_0077", "xep_0199", "xep_0203"):
            self.register_plugin(plugin)
        self.keep("session_start", "failed_auth", "disconnected", "message", "presence", "roster_update")

    def keep(self, *events):
        """Start buffering these events for `expect`."""
        for event in events:
            self.add_event_handler(event, lambda data, event=event: self._keep(event, data))

    def _keep(self, event, data):
        self._kept.append((event, data))
        self._arrival.set()

    async def expect(self, event, wanted=lambda data: True, *, what):
        """Wait for the first matching event and remove it from the buffer."""
        deadline = asyncio.get_running_loop().time() + TIMEOUT_SECS
        while True:
            for index, (kind, data) in enumerate(self._kept):
                if kind == event and wanted(data):
                    del self._kept[index]
                    return data
            self._arrival.clear()
            try:
                if any(kind == "disconnected" for kind, _ in self._kept):
                    raise asyncio.TimeoutError
                left = deadline - asyncio.get_running_loop().time()
                await asyncio.wait_for(self._arrival.wait(), left)
            except asyncio.TimeoutError:
                kept = [f"{kind}: {data}" for kind, data in self._kept]
                raise Failure(f"{self.boundjid} waited for {what}; kept: {kept}") from None

    async def expect_presence(self, sender, kind):
        """Wait for presence of the given type. slixmpp also reports <show/> values such as `away` as types."""

        def wanted(presence):
            return presence["from"].bare == sender.boundjid.bare and presence["type"] == kind

        return await self.expect("presence", wanted, what=f"presence {kind} from {sender.boundjid.bare}")

    async def expect_message(self, body):
        """Wait for a message with the given body."""
        return await self.expect("message", lambda message: message["body"] == body, what=f"the message {body!r}")

    async def log_in(self):
        """Log in, asserting that SCRAM and the expected TLS mode are used."""
        self.connect(HOST, PORT)
        await self.expect("session_start", what="the session to start")
        if self.transport.get_extra_info("ssl_object") is None:
            raise Failure("the connection is not encrypted")
        if ("starttls" in self.features) == DIRECT_TLS:
            raise Failure(f"connected with the wrong kind of TLS; features: {self.features}")
        mechanism = self.plugin["feature_mechanisms"].mech.name
        if not mechanism.startswith("SCRAM-"):
            raise Failure(f"authenticated by {mechanism}, not by SCRAM")
        return mechanism

    async def go_online(self):
        """Log in, fetch the roster and send presence."""
        mechanism = await self.log_in()
        await self.get_roster(timeout=TIMEOUT_SECS)
        self.send_presence()
        return mechanism

    async def expect_login_refused(self):
        """Assert that authentication fails with `not-authorized`."""
        self.connect(HOST, PORT)
        failure = await self.expect("failed_auth", what="the refusal")
        if failure["condition"] != "not-authorized":
            raise Failure(f"a wrong password was answered with {failure['condition']}")
        await self.log_out()
        if any(kind == "session_start" for kind, _ in self._kept):
            raise Failure("a session started with a wrong password")

    async def log_out(self):
        """Close the stream and wait for the disconnect."""
        if self.transport:
            self.disconnect()
        await self.expect("disconnected", what="the end of the connection")

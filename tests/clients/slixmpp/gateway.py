"""Juliet registers with a Slidge gateway, which populates her roster, sends a carbon and uploads a file."""

import asyncio
import os
import sys
import tempfile
import urllib.request

from session import CERTIFICATE, TIMEOUT_SECS, Failure, Session, step
from slixmpp.exceptions import IqError

GATEWAY = "pigeon.localhost"
MERCUTIO = f"mercutio@{GATEWAY}"
os.environ["SSL_CERT_FILE"] = CERTIFICATE


async def start_slidge(home):
    host, port = os.environ["COMPONENT_ADDRESS"].rsplit(":", 1)
    options = f"--legacy-module pigeon --jid {GATEWAY} --secret swordfish --server {host} --port {port}"
    options += f" --home-dir {home} --upload-service upload.localhost"
    return await asyncio.create_subprocess_exec(sys.executable, "-m", "slidge", *options.split(), cwd=sys.path[0])


async def register(juliet, slidge):
    while True:
        try:
            await juliet.plugin["xep_0077"].get_registration(GATEWAY, timeout=TIMEOUT_SECS)
            break
        except IqError:  # Slidge is still starting.
            if slidge.returncode is not None:
                raise Failure(f"Slidge exited with status {slidge.returncode}") from None
            await asyncio.sleep(0.2)
    request = juliet.make_iq_set(ito=GATEWAY)
    request["register"]["username"], request["register"]["password"] = "juliet", "feather"
    await request.send(timeout=TIMEOUT_SECS)


async def story(slidge):
    juliet = Session("juliet", os.environ["JULIET_PASSWORD"])
    for plugin in ("xep_0066", "xep_0280"):
        juliet.register_plugin(plugin)
    juliet.keep("carbon_sent")
    await juliet.go_online()
    await juliet.plugin["xep_0280"].enable(timeout=TIMEOUT_SECS)
    with step("registration"):
        await register(juliet, slidge)
    with step("roster"):
        for name in ("Mercutio", "Tybalt"):
            jid = f"{name.lower()}@{GATEWAY}"
            await juliet.expect("roster_update", lambda iq: jid in iq["roster"]["items"], what=name)
            item = juliet.client_roster[jid]
            if (item["name"], item["subscription"]) != (name, "both"):
                raise Failure(f"the roster has {item}")
    with step("message from the other app"):
        copy = (await juliet.expect("carbon_sent", what="the copy"))["carbon_sent"]
        if (copy["to"].bare, copy["body"]) != (MERCUTIO, "From the other app"):
            raise Failure(f"the copy is {copy}")
    with step("file"):
        message = await juliet.expect("message", lambda it: it["oob"]["url"], what="the file")
        content = urllib.request.urlopen(message["oob"]["url"], timeout=TIMEOUT_SECS).read()
        if content != b"By pigeon":
            raise Failure(f"the file has {content}")
    await juliet.log_out()


async def main():
    with tempfile.TemporaryDirectory() as home:
        slidge = await start_slidge(home)
        try:
            await story(slidge)
        finally:
            if slidge.returncode is None:
                slidge.kill()
            await slidge.wait()


asyncio.run(main())

"""IQs between strangers."""

import asyncio
import os

from session import TIMEOUT_SECS, Failure, Session, step

CONTENT = bytes(range(256)) * 40


def check_equal(found, expected):
    """Raise Failure if the values differ."""
    if found != expected:
        raise Failure(f"expected {expected!r}, found {found!r}")


async def story():
    juliet, romeo = (Session(name, os.environ[f"{name.upper()}_PASSWORD"]) for name in ("juliet", "romeo"))
    for user in (juliet, romeo):
        user.register_plugin("xep_0012")
        user.register_plugin("xep_0047", {"auto_accept": True})
        user.register_plugin("xep_0092", {"software_name": "Balcony"})
        user.register_plugin("xep_0231")
    juliet.keep("ibb_stream_start")
    with step("log in"):
        await juliet.go_online()
        await romeo.go_online()
        her = juliet.boundjid

    with step("ping, version and service discovery"):
        await romeo.plugin["xep_0199"].send_ping(her, timeout=TIMEOUT_SECS)
        version = await romeo.plugin["xep_0092"].get_version(her, timeout=TIMEOUT_SECS)
        check_equal(version["software_version"]["name"], "Balcony")
        info = await romeo.plugin["xep_0030"].get_info(her, timeout=TIMEOUT_SECS)
        check_equal("urn:xmpp:bob" in info["disco_info"]["features"], True)

    with step("bits of binary"):
        name = await juliet.plugin["xep_0231"].set_bob(CONTENT, "image/png")
        answer = await romeo.plugin["xep_0231"].get_bob(her, name, cached=False, timeout=TIMEOUT_SECS)
        check_equal(answer["bob"]["data"], CONTENT)

    with step("a file in-band"):
        sent = await romeo.plugin["xep_0047"].open_stream(her, timeout=TIMEOUT_SECS)
        stream = await juliet.expect("ibb_stream_start", what="the stream")
        received = asyncio.ensure_future(stream.gather(timeout=TIMEOUT_SECS))
        await sent.sendall(CONTENT, timeout=TIMEOUT_SECS)
        await sent.close(timeout=TIMEOUT_SECS)
        check_equal(await received, CONTENT)

    with step("last activity"):
        await juliet.plugin["xep_0012"].set_last_activity(seconds=60, status="dreaming")
        answer = await romeo.plugin["xep_0012"].get_last_activity(her, timeout=TIMEOUT_SECS)
        check_equal(answer["last_activity"]["status"], "dreaming")

    with step("log out"):
        await juliet.log_out()
        await romeo.log_out()


asyncio.run(story())

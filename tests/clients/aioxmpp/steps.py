"""Basic interoperability test for aioxmpp. Stops at the first failing step and reports it."""

import asyncio
import datetime

import aiosasl
import aioxmpp.ibr
import aioxmpp.misc  # registers the XEP-0203 delay parser
from aioxmpp import PresenceShow, PresenceState, PresenceType
from session import Failure, Session, check_equal, step

# Maximum age of an offline message's delay stamp: the message was sent moments ago.
STAMP_AGE_SECS = 300


async def expect_refusal(session):
    """Expect AuthenticationFailure, which aioxmpp raises only for `not-authorized`."""
    try:
        await session.go_online()
    except aiosasl.AuthenticationFailure:
        return
    raise Failure("a session started with a wrong password")


async def story():
    async with step("a wrong password is refused"):
        await expect_refusal(Session("romeo", "not his"))

    async with step("log in"):
        juliet, romeo = await Session("juliet").go_online(), await Session("romeo").go_online()

    async with step("add a contact"):
        await romeo.roster.set_entry(juliet.jid, name="Juliet", add_to_groups={"Friends"})
        romeo.roster.subscribe(juliet.jid)
        await juliet.expect_presence(romeo, PresenceType.SUBSCRIBE)
        juliet.roster.approve(romeo.jid)
        juliet.roster.subscribe(romeo.jid)
        await romeo.expect_presence(juliet, PresenceType.AVAILABLE)
        await romeo.expect_presence(juliet, PresenceType.SUBSCRIBE)
        romeo.roster.approve(juliet.jid)
        await juliet.expect_presence(romeo, PresenceType.AVAILABLE)

    async with step("presence comes and goes"):
        romeo.set_presence(PresenceState(True, PresenceShow.AWAY), "at the balcony")
        seen = await juliet.expect_presence(romeo, PresenceType.AVAILABLE)
        check_equal((seen.show, seen.status.any()), (PresenceShow.AWAY, "at the balcony"))
        await romeo.log_out()
        await juliet.expect_presence(romeo, PresenceType.UNAVAILABLE)
        romeo = await Session("romeo").go_online()
        await juliet.expect_presence(romeo, PresenceType.AVAILABLE)
        entry = romeo.roster.items[juliet.jid]
        check_equal((entry.subscription, entry.name, entry.groups), ("both", "Juliet", {"Friends"}))

    async with step("chat both ways"):
        await romeo.say(juliet.jid, "Shall I speak at this? 🌹 <&>")
        received = await juliet.expect_message("Shall I speak at this? 🌹 <&>")
        await juliet.say(received.from_, "Ay me!")
        check_equal(list((await romeo.expect_message("Ay me!")).xep0203_delay), [])

    async with step("an offline message arrives with its stamp"):
        await romeo.log_out()
        await juliet.expect_presence(romeo, PresenceType.UNAVAILABLE)
        await juliet.say(romeo.jid, "Good night, good night!")
        romeo = await Session("romeo").go_online()
        stamp = (await romeo.expect_message("Good night, good night!")).xep0203_delay[0].stamp
        if abs((datetime.datetime.now(datetime.timezone.utc) - stamp).total_seconds()) > STAMP_AGE_SECS:
            raise Failure(f"the delay stamp is {stamp}")

    async with step("change the password"):
        await juliet.summon(aioxmpp.ibr.RegistrationService).change_pass("a new one for the night")
        await juliet.log_out()
        await expect_refusal(Session("juliet"))
        juliet = await Session("juliet", "a new one for the night").go_online()
        await juliet.expect_presence(romeo, PresenceType.AVAILABLE)

    async with step("log out"):
        await juliet.log_out()
        await romeo.log_out()


asyncio.run(story())

"""IQs between strangers, and configuration forms, whose field types aioxmpp validates."""

import asyncio

import aioxmpp
import aioxmpp.ibb
import aioxmpp.muc.xso
import aioxmpp.ping
import aioxmpp.pubsub.xso
import aioxmpp.version
from session import DOMAIN, Session, check_equal, step


class Receiver(asyncio.Protocol):
    """Collects the bytes of a stream."""

    def __init__(self):
        self.content = b""
        self.is_closed = asyncio.Event()

    def data_received(self, data):
        self.content += data

    def connection_lost(self, _):
        self.is_closed.set()


async def story():
    juliet, romeo = Session("juliet"), Session("romeo")
    juliet.summon(aioxmpp.PingService)
    about = juliet.summon(aioxmpp.version.VersionServer)
    about.name, about.version = "Balcony", "1"
    her_streams, his_streams = (user.summon(aioxmpp.ibb.IBBService) for user in (juliet, romeo))
    rooms, pubsub = juliet.summon(aioxmpp.MUCClient), juliet.summon(aioxmpp.PubSubClient)
    async with step("log in"):
        await juliet.go_online()
        await romeo.go_online()

    async with step("ask a client of somebody who is no contact"):
        await aioxmpp.ping.ping(romeo, juliet.local_jid)
        check_equal((await aioxmpp.version.query_version(romeo.stream, juliet.local_jid)).name, "Balcony")
        info = await romeo.summon(aioxmpp.DiscoClient).query_info(juliet.local_jid)
        check_equal("urn:xmpp:ping" in info.features, True)

    async with step("send her a file in-band"):
        content, receiver = bytes(range(256)) * 40, Receiver()
        accepted = her_streams.expect_session(lambda: receiver, romeo.local_jid, "letter")
        stream, _ = await his_streams.open_session(asyncio.Protocol, juliet.local_jid, sid="letter")
        await accepted
        stream.write(content)
        stream.close()
        await receiver.is_closed.wait()
        check_equal(receiver.content, content)

    async with step("read and change the configuration of a room"):
        room, entered = rooms.join(aioxmpp.JID.fromstr(f"garden@conference.{DOMAIN}"), "juliet")
        await entered
        form = aioxmpp.muc.xso.ConfigurationForm.from_xso(await rooms.get_room_config(room.jid))
        form.roomname.value = "The garden"
        await rooms.set_room_config(room.jid, form.render_reply())
        form = aioxmpp.muc.xso.ConfigurationForm.from_xso(await rooms.get_room_config(room.jid))
        check_equal(form.roomname.value, "The garden")
        await room.leave()

    for service in (juliet.jid, aioxmpp.JID.fromstr(f"pubsub.{DOMAIN}")):
        async with step(f"read and change the configuration of a node at {service}"):
            await pubsub.create(service, "letters")
            form = aioxmpp.pubsub.xso.NodeConfigForm.from_xso(await pubsub.get_node_config(service, "letters"))
            form.title.value = "Letters"
            await pubsub.set_node_config(service, form.render_reply(), "letters")
            form = aioxmpp.pubsub.xso.NodeConfigForm.from_xso(await pubsub.get_node_config(service, "letters"))
            check_equal(form.title.value, "Letters")

    async with step("log out"):
        await juliet.log_out()
        await romeo.log_out()


asyncio.run(story())

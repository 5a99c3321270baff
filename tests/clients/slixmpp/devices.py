"""Multi-device features: carbons, MAM, bookmarks, avatars and OMEMO keys."""

import asyncio
import os
from xml.etree import ElementTree

from session import TIMEOUT_SECS, Failure, Session, step
from slixmpp.plugins.xep_0402.stanza import Conference

JULIET, ROMEO = "juliet@localhost", "romeo@localhost"
BOOKMARKS = "urn:xmpp:bookmarks:1"
PICTURE = b"\x89PNG\r\n\x1a\n a rose"
# PEP nodes for legacy OMEMO (0.3, which most clients use) and OMEMO 2.
OLD_DEVICES, OLD_BUNDLE = "eu.siacs.conversations.axolotl.devicelist", "eu.siacs.conversations.axolotl.bundles:1"
DEVICES, BUNDLES = "urn:xmpp:omemo:2:devices", "urn:xmpp:omemo:2:bundles"


class Device(Session):
    """A session with the multi-device plugins enabled."""

    def __init__(self, name):
        super().__init__(name, os.environ[f"{name.upper()}_PASSWORD"])
        for plugin in ("xep_0054", "xep_0084", "xep_0163", "xep_0280", "xep_0313", "xep_0359", "xep_0402"):
            self.register_plugin(plugin)
        self.keep("carbon_received", "carbon_sent", "pubsub_publish")
        self.add_event_handler("session_bind", self._add_interests)

    def _add_interests(self, _):
        self.plugin["xep_0163"].add_interest([BOOKMARKS, OLD_DEVICES, DEVICES])

    async def go_online(self):
        """Log in and enable carbons."""
        await super().go_online()
        await self.plugin["xep_0280"].enable(timeout=TIMEOUT_SECS)

    async def publish(self, node, item, payload, **options):
        """Publish a PEP item with the given publish-options."""
        form = self.plugin["xep_0004"].make_form(ftype="submit")
        form.add_field(var="FORM_TYPE", ftype="hidden", value="http://jabber.org/protocol/pubsub#publish-options")
        for option, value in options.items():
            form.add_field(var=f"pubsub#{option}", value=value)
        pubsub = self.plugin["xep_0060"]
        await pubsub.publish(None, node, id=item, payload=payload, options=form, timeout=TIMEOUT_SECS)

    async def expect_item(self, node, item):
        """Wait for the PEP notification for an item."""

        def wanted(message):
            items = message["pubsub_event"]["items"]
            return items["node"] == node and [found["id"] for found in items] == [item]

        return await self.expect("pubsub_publish", wanted, what=f"the item {item!r} of {node}")


async def copies(phone, laptop, romeo):
    """Both devices see both directions of the chat."""
    romeo.send_message(mto=phone.boundjid, mbody="To the phone", mtype="chat")
    await phone.expect_message("To the phone")
    copy = await laptop.expect("carbon_received", what="a copy of a received message")
    if copy["carbon_received"]["body"] != "To the phone":
        raise Failure(f"wrong copy: {copy}")
    phone.send_message(mto=ROMEO, mbody="From the phone", mtype="chat")
    await romeo.expect_message("From the phone")
    copy = await laptop.expect("carbon_sent", what="a copy of a sent message")
    if copy["carbon_sent"]["body"] != "From the phone":
        raise Failure(f"wrong copy: {copy}")


async def archive(phone, romeo):
    """A new device pages through the archive, whose IDs match the stanza IDs delivered live."""
    romeo.send_message(mto=JULIET, mbody="One more", mtype="chat")
    last = await phone.expect_message("One more")
    tablet = Device("juliet")
    await tablet.go_online()
    messages = tablet.plugin["xep_0313"].iterate(with_jid=ROMEO, rsm={"max": 2})
    found = [message["mam_result"] async for message in messages]
    texts = [result["forwarded"]["stanza"]["body"] for result in found]
    if texts != ["To the phone", "From the phone", "One more"]:
        raise Failure(f"the archive has {texts}")
    if found[-1]["id"] != last["stanza_id"]["id"]:
        raise Failure(f"the archive has another id than {last}")
    await tablet.log_out()


async def bookmarks(phone, laptop):
    """A bookmark syncs to the other device and to legacy private XML storage."""
    room = Conference()
    room["name"], room["autojoin"], room["nick"] = "Orchard", True, "Juliet"
    address = "orchard@conference.localhost"
    options = {"persist_items": "true", "max_items": "max", "send_last_published_item": "never"}
    await phone.publish(BOOKMARKS, address, room.xml, access_model="whitelist", **options)
    await laptop.expect_item(BOOKMARKS, address)
    request = laptop.make_iq_get()
    old_form = "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'/></query>"
    request.append(ElementTree.fromstring(old_form))
    answer = str(await request.send(timeout=TIMEOUT_SECS))
    if address not in answer:
        raise Failure(f"old clients do not see the room: {answer}")


async def picture(phone, romeo):
    """Contacts are notified of a new avatar and can fetch it from both PEP and the vCard."""
    avatars = phone.plugin["xep_0084"]
    name = avatars.generate_id(PICTURE)
    await avatars.publish_avatar(PICTURE, timeout=TIMEOUT_SECS)
    information = {"id": name, "type": "image/png", "bytes": len(PICTURE)}
    await avatars.publish_avatar_metadata(information, timeout=TIMEOUT_SECS)
    await romeo.expect_item("urn:xmpp:avatar:metadata", name)
    found = await romeo.plugin["xep_0084"].retrieve_avatar(JULIET, name, timeout=TIMEOUT_SECS)
    if found["pubsub"]["items"]["item"]["avatar_data"]["value"] != PICTURE:
        raise Failure(f"another picture: {found}")
    card = await romeo.plugin["xep_0054"].get_vcard(JULIET, timeout=TIMEOUT_SECS)
    if card["vcard_temp"]["PHOTO"]["BINVAL"] != PICTURE:
        raise Failure(f"the vCard has another picture: {card}")


async def keys(phone, laptop, romeo):
    """Contacts can fetch OMEMO bundles and are notified of device list changes."""
    nodes = {
        OLD_DEVICES: ("current", "<list xmlns='eu.siacs.conversations.axolotl'><device id='1'/></list>", "1"),
        OLD_BUNDLE: ("current", "<bundle xmlns='eu.siacs.conversations.axolotl'/>", "1"),
        DEVICES: ("current", "<devices xmlns='urn:xmpp:omemo:2'><device id='1'/></devices>", "1"),
        BUNDLES: ("1", "<bundle xmlns='urn:xmpp:omemo:2'/>", "max"),
    }
    for node, (item, payload, most) in nodes.items():
        element = ElementTree.fromstring(payload)
        await phone.publish(node, item, element, access_model="open", persist_items="true", max_items=most)
        found = await romeo.plugin["xep_0060"].get_item(JULIET, node, item, timeout=TIMEOUT_SECS)
        if found["pubsub"]["items"]["item"]["payload"].tag != element.tag:
            raise Failure(f"{node} has {found}")
    for device in (laptop, romeo):
        await device.expect_item(OLD_DEVICES, "current")
        await device.expect_item(DEVICES, "current")


async def story():
    phone, laptop, romeo = Device("juliet"), Device("juliet"), Device("romeo")
    with step("two devices and a contact log in"):
        for device in (phone, laptop, romeo):
            await device.go_online()
        romeo.send_presence(pto=JULIET, ptype="subscribe")
        await phone.expect_presence(romeo, "subscribe")
        phone.send_presence(pto=ROMEO, ptype="subscribed")
        await romeo.expect_presence(phone, "available")
    with step("both devices see all messages"):
        await copies(phone, laptop, romeo)
    with step("a new device reads the archive"):
        await archive(phone, romeo)
    with step("bookmarks are the same on both devices"):
        await bookmarks(phone, laptop)
    with step("contacts see a new picture"):
        await picture(phone, romeo)
    with step("contacts get the keys for encryption"):
        await keys(phone, laptop, romeo)
    with step("log out"):
        for device in (phone, laptop, romeo):
            await device.log_out()


asyncio.run(story())

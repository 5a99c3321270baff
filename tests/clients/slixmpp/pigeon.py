"""Fake legacy network for Slidge. The user has two contacts and has just messaged one from the network's own app."""

from slidge import BaseGateway, BaseSession, LegacyBookmarks, LegacyContact, LegacyRoster
from slidge.util.types import LegacyAttachment

NAMES = ("mercutio", "tybalt")


class Contact(LegacyContact):
    async def update_info(self):
        self.name = self.legacy_id.title()
        self.is_friend = True


class Roster(LegacyRoster[Contact]):
    async def fill(self):
        for name in NAMES:
            yield await self.by_legacy_id(name)


class Session(BaseSession[Roster, LegacyBookmarks]):
    async def login(self):
        self.create_task(self.story())
        return "flying"

    async def story(self):
        await self.contacts.ready
        for name in NAMES:
            await (await self.contacts.by_legacy_id(name)).add_to_roster()
        mercutio = await self.contacts.by_legacy_id("mercutio")
        mercutio.online()
        mercutio.send_text("From the other app", carbon=True)
        await mercutio.send_file(LegacyAttachment(name="letter.txt", data=b"By pigeon", content_type="text/plain"))


class Gateway(BaseGateway[Session]):
    COMPONENT_NAME = "Pigeon post"

    async def validate(self, user_jid, registration_form):
        pass

"""Tests the Openfire-compatible API with openfire-restapi.

Arguments: API state (off or on), admin console port, direct TLS port, an owner's API token.
"""

import base64
import socket
import ssl
import sys

import requests
from openfire_restapi import Clustering, Groups, Messages, Rooms, Security, Sessions, System, Users, exceptions

URL = f"http://127.0.0.1:{sys.argv[2]}"
TOKEN = sys.argv[4]
users, groups, rooms, sessions, system = (kind(URL, "swordfish") for kind in (Users, Groups, Rooms, Sessions, System))


def same(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


def raises(name, call, *arguments, **more):
    try:
        call(*arguments, **more)
    except getattr(exceptions, name):
        return
    raise AssertionError(f"{call.__name__} did not raise {name}")


class Chat:
    """A minimal XMPP client over a raw TLS socket."""

    def __init__(self, name, password):
        context = ssl._create_unverified_context()
        self.stream = context.wrap_socket(socket.create_connection(("127.0.0.1", sys.argv[3]), 60), server_hostname="localhost")
        header = "<stream:stream to='localhost' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>"
        plain = base64.b64encode(f"\0{name}\0{password}".encode()).decode()
        self.ask(header, "</stream:features>")
        self.ask(f"<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{plain}</auth>", "<success")
        self.ask(header, "</stream:features>")
        self.ask("<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>desk</resource></bind></iq>", "</iq>")
        self.ask("<presence/>", "<presence")

    def ask(self, xml, awaited):
        self.stream.sendall(xml.encode())
        seen = b""
        while awaited.encode() not in seen:
            more = self.stream.recv(65536)
            assert more, f"{awaited} is not in {seen}"
            seen += more


def accounts():
    raises("ImproperlyConfiguredException", Users(URL, "wrong").get_users)
    assert users.add_user("ann", "pw", "Ann Archer", "ann@mail.example", {"team": "red"})
    assert users.add_user("Bob", "pw")
    raises("UserAlreadyExistsException", users.add_user, "ann", "pw")
    raises("UserNotFoundException", users.get_user, "nobody")
    same(users.get_user("ann"), {"username": "ann", "name": "Ann Archer", "email": "ann@mail.example", "properties": {"team": "red"}})
    same(list(users.get_users(property_key="team", property_value="red")), ["ann"])
    same(list(users.get_users("bo")), ["bob"])
    assert users.update_user("ann", password="new", name="Ann A.")
    same(users.get_user("ann"), {"username": "ann", "name": "Ann A.", "email": "ann@mail.example", "properties": {}})
    same(requests.put(f"{URL}/plugins/restapi/v1/users/admin", json={"password": "weak"}, headers={"Authorization": "swordfish"}).status_code, 403)
    assert users.lock_user("bob") and users.unlock_user("bob") and users.unlock_user("bob")
    assert users.add_user_roster_item("ann", "bob@localhost", "Bobby", Users.SUBSCRIPTION_BOTH, ["Friends"])
    raises("UserAlreadyExistsException", users.add_user_roster_item, "ann", "bob@localhost")
    assert users.update_user_roster_item("ann", "bob@localhost", "B.")
    same(users.get_user_roster("ann"), [{"jid": "bob@localhost", "nickname": "B.", "subscriptionType": 3, "groups": ["Friends"]}])
    assert users.delete_user_roster_item("ann", "bob@localhost")
    same(users.get_user_roster("ann"), [])
    assert users.update_user_vcard("bob", "<vCard xmlns='vcard-temp'><NICKNAME>bobby</NICKNAME></vCard>")
    assert "<NICKNAME>bobby</NICKNAME>" in users.get_user_vcard("bob")
    assert users.delete_user_vcard("bob")
    same(users.get_user_vcard("bob"), None)


def teams():
    assert groups.add_group("R&D", "labs", admins=["ann"], members=["bob"])
    raises("GroupAlreadyExistsException", groups.add_group, "R&D", "")
    same(groups.get_group("R&D"), {"name": "R&D", "description": "labs", "admins": ["ann@localhost"], "members": ["bob@localhost"], "shared": False})
    assert groups.update_group("R&D", "more labs", members=["ann"])
    same([groups.get_group("R&D")[it] for it in ("admins", "members")], [[], ["ann@localhost"]])
    assert users.add_user_groups("bob", ["R&D", "New"]) and users.remove_user_group("bob", "R&D")
    same(users.get_user_groups("bob"), ["New"])
    assert groups.delete_group("New")
    same(list(groups.get_groups()), ["R&D"])
    raises("GroupNotFoundException", groups.get_group, "New")


def chat_rooms(ann):
    assert Rooms(URL, TOKEN).add_chat_service("private", "Ours", hidden=True)
    raises("AlreadyExistsException", rooms.add_chat_service, "private", "")
    same([it["serviceName"] for it in rooms.get_chat_services()], ["conference", "private"])
    assert rooms.add_room("Hall", "The Hall", "for all", subject="Welcome", password="sesame", members=["bob"], member_groups=["R&D"])
    hall = rooms.get_room("hall")
    fields = ("naturalName", "subject", "password", "owners", "members", "memberGroups", "maxUsers")
    same([hall[it] for it in fields], ["The Hall", "Welcome", "sesame", ["admin@localhost"], ["bob@localhost"], ["R&D"], 0])
    assert rooms.update_room("hall", "The Hall", "for all", subject="Hello", owners=["bob"], members=[], maxusers=9)
    same([rooms.get_room("hall").get(it) for it in fields], ["The Hall", "Hello", None, ["bob@localhost"], [], ["R&D"], 9])
    assert rooms.grant_user_role("hall", "far@far.example", "outcasts") and rooms.revoke_group_role("hall", "R&D", "members")
    same(rooms.get_users_with_role("hall", "outcasts"), ["far@far.example"])
    assert rooms.replace_users_with_role("hall", "outcasts", [])
    same(rooms.get_users_with_role("hall", "outcasts"), [])
    assert rooms.invite("hall", "ann", "come")
    ann.ask("", "<reason>come</reason>")
    ann.ask("<presence to='hall@conference.localhost/Annie'><x xmlns='http://jabber.org/protocol/muc'/></presence>", "<subject>Hello")
    ann.ask("<message type='groupchat' to='hall@conference.localhost'><body>hi</body></message>", "<body>hi")
    same([it["userAddress"] for it in rooms.get_room_occupants("hall")], ["ann@localhost/desk"])
    same([it["jid"] for it in rooms.get_room_participants("hall")], ["hall@conference.localhost/Annie"])
    same([it["body"] for it in Rooms(URL, TOKEN).get_room_message_history("hall")], ["hi"])
    made = rooms.bulk_add_rooms([{"roomName": "hall", "publicRoom": False}, {"naturalName": "no name"}], "private")
    same([len(made["success"]), len(made["failure"])], [1, 1])
    same([list(rooms.get_rooms("private")), list(rooms.get_rooms("private", "all"))], [[], ["hall"]])
    assert rooms.delete_room("hall", "private")
    raises("RoomNotFoundException", rooms.get_room, "hall", "private")
    same(list(rooms.get_rooms()), ["hall"])


def server(ann):
    same([(it["sessionId"], it["presenceStatus"]) for it in sessions.get_sessions()], [("ann@localhost/desk", "Online")])
    same([sessions.get_user_sessions("bob"), system.get_concurrent_sessions()["clusterSessions"]], [[], 1])
    assert Messages(URL, "swordfish").send_broadcast("tea is ready")
    ann.ask("", "tea is ready")
    ann.ask("<message type='chat' to='bob@localhost'><body>later</body></message><iq type='get' id='p'><ping xmlns='urn:xmpp:ping'/></iq>", "id='p'")
    same(Messages(URL, "swordfish").get_unread_messages("bob@localhost"), 1)
    assert sessions.close_user_sessions("ann") and sessions.close_user_sessions("bob")
    ann.ask("", "<stream:error")
    assert system.add_prop("our.colour", "red") and system.update_prop("our.colour", "blue") and System(URL, TOKEN).add_prop("xmpp.client.idle", "60000")
    same([System(URL, TOKEN).get_prop(it) for it in ("our.colour", "xmpp.domain", "c2s.idle_timeout_secs")], ["blue", "localhost", "60"])
    assert "swordfish" not in str(System(URL, TOKEN).get_props())
    assert system.delete_prop("our.colour")
    raises("PropertyNotFoundException", system.get_prop, "our.colour")
    assert System(URL, "").check_liveness() and System(URL, "").check_cluster_readiness()
    same([Clustering(URL, TOKEN).get_status(), Clustering(URL, TOKEN).get_nodes()], ["Disabled", {}])
    same(len(Security(URL, TOKEN).get_audit_logs(limit=2)), 2)
    for secret, answer in (("swordfish", "<result>ok"), ("swordfish", "UserAlreadyExistsException"), ("wrong", "RequestNotAuthorised")):
        assert answer in requests.get(f"{URL}/plugins/restapi/v1/userservice?type=add&secret={secret}&username=old&password=x&groups=A,B").text
    same(users.get_user_groups("old"), ["A", "B"])
    assert users.delete_user("old")


if sys.argv[1] == "off":
    raises("ImproperlyConfiguredException", Users(URL, "").get_users)
else:
    accounts()
    teams()
    session = Chat("ann", "new")
    chat_rooms(session)
    server(session)

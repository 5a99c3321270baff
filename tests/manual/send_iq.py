"""Logs in to the guide's server, sends the IQ in a file, and logs out. Usage: send_iq.py USER RESOURCE FILE"""

import base64
import socket
import ssl
import sys

user, resource, file = sys.argv[1:]
context = ssl.create_default_context()
context.check_hostname = False
context.verify_mode = ssl.CERT_NONE
stream = context.wrap_socket(socket.create_connection(("127.0.0.1", 5223), 30), server_hostname="example.org")


def exchange(xml, expected):
    stream.sendall(xml.encode())
    received = b""
    while expected.encode() not in received:
        chunk = stream.recv(4096)
        if not chunk or b"type='error'" in chunk:
            sys.exit(f"expected {expected}, got {received + chunk}")
        received += chunk


HEADER = "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams' to='example.org' version='1.0'>"
credentials = base64.b64encode(f"\0{user}\0Vom Eise befreit sind Strom".encode()).decode()
exchange(HEADER, "</stream:features>")
exchange(f"<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{credentials}</auth>", "<success")
exchange(HEADER, "</stream:features>")
exchange(f"<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>{resource}</resource></bind></iq>", "</iq>")
with open(file) as iq:
    exchange(iq.read(), "type='result'")
exchange("</stream:stream>", "</stream:stream>")

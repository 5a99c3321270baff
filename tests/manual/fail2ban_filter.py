"""Tests the filter in fail2ban.md. `attack` produces failed logins, and `check FILTER LOG` matches the resulting log."""

import base64
import configparser
import json
import re
import socket
import ssl
import sys

ATTACKER = "192.0.2.7"
VICTIM = "203.0.113.9"


def attack():
    fail_login("romeo", "Gajim")
    fail_login("juliet", f'","address":"{VICTIM}",')
    fail_login(f"address={VICTIM}\\", f'x\n{{"address":"{VICTIM}",')

    # The guide lowers the lockout threshold, so these come from a blocked IP address.
    for name in ["tybalt", "paris", "last"]:
        fail_login(name, f"{name}-client")


def fail_login(name, software):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    credentials = base64.b64encode(f"\0{name}\0wrong password".encode()).decode()

    connection = socket.create_connection(("127.0.0.1", 5223), timeout=60, source_address=(ATTACKER, 0))
    with context.wrap_socket(connection, server_hostname="example.org") as stream:
        header = (
            "<stream:stream xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'"
            " to='example.org' version='1.0'>"
        )
        exchange(stream, header, b"</stream:features>")
        login = (
            "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='PLAIN'>"
            f"<initial-response>{credentials}</initial-response>"
            f"<user-agent><software>{software}</software></user-agent></authenticate>"
        )
        exchange(stream, login, b"</failure>")


def exchange(stream, request, expected):
    stream.sendall(request.encode())
    response = b""
    while expected not in response:
        data = stream.recv(4096)
        assert data, f"expected {expected}, got {response}"
        response += data


def check(filter_file, log_file):
    config = configparser.ConfigParser()
    config.read(filter_file)
    definition = config["Definition"]
    pattern = re.compile(definition["failregex"].replace("<ADDR>", "([0-9a-f.:]+)"))
    with open(log_file, encoding="utf-8") as log:
        lines = log.readlines()

    failures = [line for line in lines if "login failed" in line]
    assert any(VICTIM in line for line in failures), "the injection attempts were not logged"
    assert not any("tybalt@" in line for line in lines), "a name without an account was logged"
    reasons = {json.loads(line)["message"].removeprefix("login failed: ") for line in failures}
    assert reasons == set(definition["reasons"].split("|")), f"the log has these reasons: {reasons}"

    # fail2ban prefixes journal entries with the hostname and process.
    for prefix in ["", "chat1 hearth[42]: "]:
        for line in lines:
            expected = [ATTACKER] if line in failures else []
            assert pattern.findall(prefix + line) == expected, line
            assert not pattern.search(f"{prefix}error={line}"), "the filter is not anchored"


if __name__ == "__main__":
    {"attack": attack, "check": check}[sys.argv[1]](*sys.argv[2:])

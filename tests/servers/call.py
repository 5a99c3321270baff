"""A relay-only (TURN) call between two aiortc clients. Arguments: the caller's and the callee's usernames."""

import asyncio
import os
import sys
from xml.etree.ElementTree import Element

from aioice import stun, turn
from aiortc import (
    AudioStreamTrack,
    RTCConfiguration,
    RTCIceServer,
    RTCIceTransportPolicy,
    RTCPeerConnection,
    VideoStreamTrack,
)
from session import DOMAIN, TIMEOUT_SECS, Failure, Session, step

EXTDISCO = "urn:xmpp:extdisco:2"
# Number of frames to receive per track.
FRAMES = 5
# An IP address on the relay's subnet, then one from each other range that it must deny.
PRIVATE_PEERS = "10.0.0.6 172.16.0.1 192.168.1.1 127.0.0.1 0.0.0.1 100.64.0.1 169.254.169.254 224.0.0.1"
PUBLIC_PEER = "198.51.100.7"


async def relay_of(name, transport):
    """Log in and discover the TURN service for the given transport (XEP-0215)."""
    user = Session(name, os.environ["PASSWORD"])
    await user.log_in()
    request = user.make_iq_get(ito=DOMAIN)
    request.append(Element(f"{{{EXTDISCO}}}services"))
    answer = await request.send(timeout=TIMEOUT_SECS)
    await user.log_out()
    services = (service.attrib for service in answer.xml.iter(f"{{{EXTDISCO}}}service"))
    return next(service for service in services if (service["type"], service["transport"]) == ("turn", transport))


def client(relay):
    """A client that sends audio and video."""
    url = "turn:{host}:{port}?transport={transport}".format(**relay)
    server = RTCIceServer(url, relay["username"], relay["password"])
    connection = RTCPeerConnection(RTCConfiguration([server], iceTransportPolicy=RTCIceTransportPolicy.RELAY))
    connection.addTrack(AudioStreamTrack())
    connection.addTrack(VideoStreamTrack())
    return connection


def relayed(description, host):
    """Assert that the SDP has only relay candidates at `host`, and return it."""
    candidates = [line for line in description.sdp.splitlines() if line.startswith("a=candidate:")]
    if not candidates or not all(f" {host} " in line and " typ relay" in line for line in candidates):
        raise Failure(f"candidates: {candidates}")
    return description


async def receive_frames(connection):
    tracks = [receiver.track for receiver in connection.getReceivers()]
    if sorted(track.kind for track in tracks) != ["audio", "video"]:
        raise Failure(f"tracks: {tracks}")
    for track in tracks:
        for _ in range(FRAMES):
            await track.recv()


async def refused_peers(relay, peers):
    """Return the peers for which ChannelBind fails with 403."""
    server = (relay["host"], int(relay["port"]))
    _, allocation = await asyncio.get_running_loop().create_datagram_endpoint(
        lambda: turn.TurnClientUdpProtocol(server, relay["username"], relay["password"], 600, 500), remote_addr=server
    )
    await allocation.connect()
    refused = []
    for channel, peer in enumerate(peers, 0x4000):
        try:
            await allocation.channel_bind(channel, (peer, 9))
        except stun.TransactionFailed as failure:
            if failure.response.attributes["ERROR-CODE"][0] != 403:
                raise
            refused.append(peer)
    return refused


async def story(caller_name, callee_name):
    with step("get credentials"):
        by_udp, by_tcp = await relay_of(caller_name, "udp"), await relay_of(callee_name, "tcp")

    with step("the relay refuses private networks"):
        refused = await refused_peers(by_udp, [*PRIVATE_PEERS.split(), PUBLIC_PEER])
        if refused != PRIVATE_PEERS.split():
            raise Failure(f"refused: {refused}")

    caller, callee = client(by_udp), client(by_tcp)
    with step("offer and answer have only relays"):
        await caller.setLocalDescription(await caller.createOffer())
        await callee.setRemoteDescription(relayed(caller.localDescription, by_udp["host"]))
        await callee.setLocalDescription(await callee.createAnswer())
        await caller.setRemoteDescription(relayed(callee.localDescription, by_tcp["host"]))

    with step("audio and video arrive in both directions"):
        await asyncio.wait_for(asyncio.gather(receive_frames(caller), receive_frames(callee)), 6 * TIMEOUT_SECS)
    await caller.close()
    await callee.close()


asyncio.run(story(*sys.argv[1:]))

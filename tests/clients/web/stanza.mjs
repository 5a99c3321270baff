// A stanza.js session for one user.

import { createRequire } from "node:module";
import { Failure } from "../step.mjs";
import { firstOf, Inbox, SERVICE } from "./inbox.mjs";

// Resolve the package from the test tools directory.
const require = createRequire(`${process.env.XMPP_CLIENT_PACKAGES}/`);
const { createClient } = require("stanza");

const TRANSPORT = SERVICE.startsWith("wss:") ? "websocket" : "bosh";

// COMPAT(stanza.js, 12.22): handles BOSH responses as they arrive on its two connections, although XEP-0124 §14.2
// requires request order.
function orderResponses(transport) {
  let previous = Promise.resolve();
  for (const channel of transport.channels) {
    const send = channel.send.bind(channel);
    channel.send = (rid, body) => {
      previous = Promise.all([send(rid, body), previous]).then(([response]) => response);
      return previous;
    };
  }
}

export class Session extends Inbox {
  constructor(name, password) {
    super(name);
    this.mechanism = undefined;
    this.client = createClient({ jid: this.address, password, transports: { [TRANSPORT]: SERVICE } });
    this.client.on("message", (message) => this.keep(message.body));
    if (TRANSPORT === "bosh") this.client.once("stream:start", () => orderResponses(this.client.transport));
    this.client.on("raw:outgoing", (xml) => {
      this.mechanism = /<auth [^>]*mechanism="([^"]+)"/.exec(xml)?.[1] ?? this.mechanism;
    });
  }

  /** Whether the client can resume its stream. */
  get canResume() {
    return this.client.sm.resumable;
  }

  /** Connect and return whether authentication succeeded. */
  async logIn() {
    this.client.connect();
    const event = await firstOf(this.client, ["session:started", "auth:failed"]);
    if (event === "auth:failed") return false;
    this.client.sendPresence();
    return true;
  }

  say(to, text) {
    this.client.sendMessage({ to: to.address, type: "chat", body: text });
  }

  /** Drop the connection, run `meanwhile`, then resume the stream. */
  async breakConnection(meanwhile) {
    const broken = firstOf(this.client, ["disconnected"]);
    const { socket } = this.client.transport;
    // COMPAT(stanza.js, 12.22): misses the disconnect if writes are still pending.
    socket.onmessage = null;
    await this.client.incomingDataQueue.drain();
    await this.client.outgoingDataQueue.drain();
    socket.terminate();
    await broken;
    await meanwhile();
    this.client.connect();
    const event = await firstOf(this.client, ["stream:management:resumed", "session:started", "auth:failed"]);
    if (event !== "stream:management:resumed") throw new Failure(`${this.address}: ${event}`);
  }

  async logOut() {
    // COMPAT(stanza.js, 12.22): over BOSH, "disconnected" never fires if an ack is pending.
    const ended = firstOf(this.client, ["stream:end"]);
    this.client.disconnect();
    await ended;
  }
}

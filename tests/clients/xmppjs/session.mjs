// @xmpp/client wrapper that lets tests wait for incoming stanzas.

import { createRequire } from "node:module";
import { once, EventEmitter } from "node:events";
import { TLSSocket } from "node:tls";
import { pathToFileURL } from "node:url";
import { Failure } from "../step.mjs";

// Resolve the package from the test tools directory.
const require = createRequire(`${process.env.XMPP_CLIENT_PACKAGES}/`);
// Replaces the built-in WebSocket, which cannot drop a connection without a closing handshake.
globalThis.WebSocket = require("ws");
const { client, xml } = await import(pathToFileURL(require.resolve("@xmpp/client")));

export { xml };
export const DOMAIN = process.env.XMPP_DOMAIN;
// The URL scheme selects the transport.
const SERVICE = process.env.XMPP_SERVICE;
const USES_STARTTLS = SERVICE.startsWith("xmpp:");
const USES_WEBSOCKET = SERVICE.startsWith("wss:");
const NS_ROSTER = "jabber:iq:roster";
const NS_STREAM = "http://etherx.jabber.org/streams";
const NS_SASL2 = "urn:xmpp:sasl:2";

// Timeout for one expected stanza or reply.
const TIMEOUT_MS = 20_000;

// COMPAT(@xmpp/client, 0.14): if the server's reply arrives before the write callback fires, start() misses the stream
// header and causes an unhandled rejection.
process.on("unhandledRejection", (error) => console.log("unhandled by the client:", error.name, error.message));

/** A client that buffers incoming stanzas and leaves subscription requests to the test. */
export class Session {
  constructor(name, password) {
    this.address = `${name}@${DOMAIN}`;
    this.mechanism = undefined;
    this.saslVersion = undefined;
    this.startedTls = false;
    this.kept = [];
    this.arrival = new EventEmitter();
    this.xmpp = client({ service: SERVICE, domain: DOMAIN, username: name, password, timeout: TIMEOUT_MS });
    this.xmpp.reconnect.stop();
    this.xmpp.on("send", (element) => this.#watch(element));
    this.xmpp.on("stanza", (stanza) => this.#keep(stanza));
    // An "error" event without a listener would end the process.
    this.xmpp.on("error", () => {});
    this.xmpp.iqCallee.set(NS_ROSTER, "query", () => true);
    this.#waitForOpen();
  }

  // COMPAT(@xmpp/client, 0.14.0): listens for the server's stream header only after its own header's write callback. A
  // local server can win that race and leave the client hanging, so do not await the write.
  #waitForOpen() {
    const write = this.xmpp.write.bind(this.xmpp);
    this.xmpp.write = (data) => {
      const written = write(data);
      if (!String(data).includes("<stream:stream")) return written;
      written.catch((error) => this.xmpp.emit("error", error));
      return undefined;
    };
  }

  #watch(element) {
    if (element.is("starttls")) this.startedTls = true;
    // <auth/> is RFC 6120 SASL; <authenticate/> is SASL2 (XEP-0388).
    if (!element.is("auth") && !element.is("authenticate")) return;
    this.mechanism = element.attrs.mechanism;
    this.saslVersion = element.is("auth") ? 1 : 2;
  }

  /** Simulate a client without SASL2 support. */
  ignoreSasl2() {
    // Must run before the library's own stream features listener.
    this.xmpp.prependListener("element", (element) => {
      if (!element.is("features", NS_STREAM)) return;
      element.children = element.children.filter((feature) => !feature.is?.("authentication", NS_SASL2));
    });
  }

  #keep(stanza) {
    this.kept.push(stanza);
    this.arrival.emit("stanza");
  }

  /** Wait for the first matching stanza and remove it from the buffer. */
  async expect(what, wanted) {
    const deadline = AbortSignal.timeout(TIMEOUT_MS);
    for (;;) {
      const index = this.kept.findIndex(wanted);
      if (index >= 0) return this.kept.splice(index, 1)[0];
      try {
        await once(this.arrival, "stanza", { signal: deadline });
      } catch {
        throw new Failure(`${this.address} waited for ${what}; kept: ${this.kept.join("\n")}`);
      }
    }
  }

  /** Wait for presence of the given type; undefined means available. */
  expectPresence(sender, type, wanted = () => true) {
    return this.expect(
      `presence ${type ?? "available"} from ${sender.address}`,
      (stanza) =>
        stanza.is("presence") &&
        stanza.attrs.type === type &&
        stanza.attrs.from?.split("/")[0] === sender.address &&
        wanted(stanza),
    );
  }

  /** Wait for a message with the given body. */
  expectMessage(body) {
    return this.expect(
      `the message ${body}`,
      (stanza) => stanza.is("message") && stanza.getChildText("body") === body,
    );
  }

  /** Start the client and wait until it is online or reports an error. */
  async #start() {
    const online = once(this.xmpp, "online");
    this.xmpp.start().catch(() => {});
    await online;
  }

  /** Log in, asserting that SCRAM and the expected TLS mode are used. */
  async logIn() {
    await this.#start();
    const { socket } = this.xmpp.socket;
    if (!USES_WEBSOCKET && !(socket instanceof TLSSocket)) throw new Failure("the connection is not encrypted");
    if (this.startedTls !== USES_STARTTLS) throw new Failure("connected with the wrong kind of TLS");
    if (!this.mechanism.startsWith("SCRAM-")) throw new Failure(`authenticated by ${this.mechanism}, not by SCRAM`);
    return this.mechanism;
  }

  /** Log in, fetch the roster and send presence. */
  async goOnline() {
    const mechanism = await this.logIn();
    await this.roster();
    await this.sendPresence({});
    return mechanism;
  }

  /** Assert that authentication fails with `not-authorized`. */
  async expectLoginRefused() {
    const refusal = await this.#start().then(
      () => undefined,
      (error) => error,
    );
    if (!refusal) throw new Failure("a session started with a wrong password");
    if (refusal.condition !== "not-authorized") throw new Failure(`a wrong password was answered with ${refusal}`);
    await this.logOut();
  }

  /** Assert that stream management is still enabled after the client handles the post-authentication features. */
  async expectStreamManagement() {
    // Two round trips: the first flushes the stream features, the second any negotiation that they trigger.
    await this.roster();
    await this.roster();
    if (!this.xmpp.streamManagement.enabled) throw new Failure(`${this.address} has no stream management`);
  }

  /** Drop the connection, run `meanwhile`, then wait for automatic resumption. */
  async breakConnection(meanwhile) {
    const { reconnect, socket, streamManagement } = this.xmpp;
    const broken = once(this.xmpp, "disconnect");
    const resumed = once(streamManagement, "resumed", { signal: AbortSignal.timeout(TIMEOUT_MS) }).then(
      () => true,
      () => false,
    );
    reconnect.start();
    if (USES_WEBSOCKET) socket.socket.terminate();
    else socket.socket.destroy();
    await broken;
    await meanwhile();
    if (!(await resumed)) throw new Failure(`${this.address} did not resume the stream`);
    reconnect.stop();
  }

  /** Close the stream and wait for the disconnect. */
  async logOut() {
    await this.xmpp.stop();
  }

  /** Send an IQ request. Resolves to the payload of the result, rejects with the server's error. */
  request(type, payload) {
    return this.xmpp.iqCaller.request(xml("iq", { type }, payload), TIMEOUT_MS);
  }

  /** Fetch the roster items, keyed by JID. */
  async roster() {
    const answer = await this.request("get", xml("query", { xmlns: NS_ROSTER }));
    const items = answer.getChild("query").getChildren("item");
    return new Map(items.map((item) => [item.attrs.jid, item]));
  }

  /** Add a contact to the roster. */
  addToRoster(contact, name, group) {
    const item = xml("item", { jid: contact.address, name }, xml("group", {}, group));
    return this.request("set", xml("query", { xmlns: NS_ROSTER }, item));
  }

  sendPresence(attributes, ...children) {
    return this.xmpp.send(xml("presence", attributes, ...children));
  }

  say(to, body) {
    return this.xmpp.send(xml("message", { type: "chat", to }, xml("body", {}, body)));
  }

  /** Change the password (XEP-0077 §3.3). */
  changePassword(password) {
    const username = this.address.split("@")[0];
    const form = xml("query", { xmlns: "jabber:iq:register" }, xml("username", {}, username), xml("password", {}, password));
    return this.request("set", form);
  }
}

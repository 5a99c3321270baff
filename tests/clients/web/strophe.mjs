// A Strophe.js session for one user.

import { EventEmitter } from "node:events";
import { createRequire } from "node:module";
import { Failure } from "../step.mjs";
import { firstOf, Inbox, SERVICE } from "./inbox.mjs";
import { XMLHttpRequest } from "./xml_http_request.mjs";

globalThis.XMLHttpRequest = XMLHttpRequest;
// Resolve the package from the test tools directory.
const require = createRequire(`${process.env.XMPP_CLIENT_PACKAGES}/`);
const { Strophe, $msg, $pres } = require("strophe.js");
Strophe.setLogLevel(Strophe.LogLevel.WARN);

const STATUS_NAMES = new Map(Object.entries(Strophe.Status).map(([name, status]) => [status, name]));

export class Session extends Inbox {
  #password;
  #status = new EventEmitter();

  constructor(name, password) {
    super(name);
    this.#password = password;
    this.mechanism = undefined;
    this.connection = new Strophe.Connection(SERVICE, { enableStreamManagement: true });
    this.connection.rawOutput = (xml) => {
      this.mechanism = /<auth [^>]*mechanism="([^"]+)"/.exec(xml)?.[1] ?? this.mechanism;
    };
  }

  /** Whether the client can resume its stream. */
  get canResume() {
    return this.connection.isStreamManagementEnabled();
  }

  /** Connect and return the resulting status name. */
  async #connect() {
    const ended = firstOf(this.#status, ["CONNECTED", "AUTHFAIL", "CONNFAIL", "DISCONNECTED"]);
    const keep = (message) => {
      this.keep(message.getElementsByTagName("body")[0]?.textContent);
      return true;
    };
    this.connection.addHandler(keep, null, "message");
    this.connection.connect(this.address, this.#password, (status) => this.#status.emit(STATUS_NAMES.get(status)));
    return ended;
  }

  /** Connect and return whether authentication succeeded. */
  async logIn() {
    const status = await this.#connect();
    if (status === "AUTHFAIL") return false;
    if (status !== "CONNECTED") throw new Failure(`${this.address}: ${status}`);
    this.connection.send($pres());
    return true;
  }

  say(to, text) {
    this.connection.send($msg({ to: to.address, type: "chat" }).c("body").t(text));
  }

  /** Drop the connection, run `meanwhile`, then resume the stream. */
  async breakConnection(meanwhile) {
    const broken = firstOf(this.#status, ["DISCONNECTED"]);
    this.connection._proto.socket.terminate();
    await broken;
    await meanwhile();
    this.connection.reset();
    const status = await this.#connect();
    if (!this.connection.hasResumed()) throw new Failure(`${this.address} did not resume the stream: ${status}`);
  }

  async logOut() {
    const ended = firstOf(this.#status, ["DISCONNECTED"]);
    this.connection.disconnect();
    await ended;
  }
}

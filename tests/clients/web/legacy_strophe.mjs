// A session on Strophe.js 1.x. Each session loads the library's browser build into its own page.

import { EventEmitter } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { createContext, runInContext } from "node:vm";
import { Failure } from "../step.mjs";
import { firstOf, Inbox, SERVICE } from "./inbox.mjs";
import { XMLHttpRequest } from "./xml_http_request.mjs";

// Resolve the packages from the test tools directory.
const require = createRequire(`${process.env.XMPP_CLIENT_PACKAGES}/`);
const { DOMImplementation, DOMParser } = require("@xmldom/xmldom");
// The polyfill parses responses with the global parser.
globalThis.DOMParser = DOMParser;

/** Create a global scope with the browser APIs that Strophe.js uses, and run `script` in it. */
function openPage(script) {
  const page = createContext({
    ...{ atob, btoa, clearTimeout, console, crypto, setTimeout, TextEncoder, DOMParser, XMLHttpRequest },
    // WebCrypto rejects buffers that belong to another context.
    ...{ ArrayBuffer, Uint8Array },
    document: new DOMImplementation().createDocument(null, "html"),
    WebSocket: require("ws"),
  });
  runInContext("var window = this, self = this;", page);
  runInContext(readFileSync(require.resolve(script), "utf8"), page);
  return page;
}

export class Session extends Inbox {
  #script;
  #status = new EventEmitter();

  /** `script` is the path to the browser build, starting with its package name. */
  constructor(script, name) {
    super(name);
    this.#script = script;
    this.#load();
  }

  /** Connect without sending presence, and return whether authentication succeeded. */
  async logIn(password) {
    const ended = firstOf(this.#status, ["CONNECTED", "AUTHFAIL", "CONNFAIL", "DISCONNECTED"]);
    this.connection.connect(this.address, password, this.#listen());
    const status = await ended;
    if (status === "AUTHFAIL") return false;
    if (status !== "CONNECTED") throw new Failure(`${this.address}: ${status}`);
    return true;
  }

  /** Abandon the page as a browser would on reload, and attach a new one to the BOSH session. */
  async reload() {
    const old = this.connection;
    old.pause();
    const { sid, rid, _requests: requests } = old._proto;
    // Ignore the pending poll instead of aborting it, which could leave a gap in the request IDs.
    for (const request of requests.splice(0)) request.xhr.onreadystatechange = () => {};

    this.#load();
    const attached = firstOf(this.#status, ["ATTACHED"]);
    this.connection.attach(old.jid, sid, rid, this.#listen());
    await attached;
  }

  /** Send a stanza that is written as XML. */
  send(xml) {
    this.connection.send(this.#parse(xml));
  }

  say(to, text) {
    this.connection.send(this.page.$msg({ to: to.address, type: "chat" }).c("body").t(text));
  }

  /** Send an IQ and return the response, which may be an error. */
  request(type, to, payload) {
    const iq = this.#parse(`<iq type='${type}'${to ? ` to='${to}'` : ""}>${payload}</iq>`);
    return new Promise((resolve) => this.connection.sendIQ(iq, resolve, resolve));
  }

  /** Like `request`, but fail unless the response is a result. */
  async result(type, to, payload) {
    const response = await this.request(type, to, payload);
    if (response.getAttribute("type") !== "result") throw new Failure(`${payload} failed: ${response}`);
    return response;
  }

  async logOut() {
    const ended = firstOf(this.#status, ["DISCONNECTED"]);
    this.connection.disconnect();
    await ended;
  }

  #load() {
    this.page = openPage(this.#script);
    this.connection = new this.page.Strophe.Connection(SERVICE);
  }

  /** Start collecting messages, and return the status callback. */
  #listen() {
    const keep = (message) => {
      this.keep(message.getElementsByTagName("body")[0]?.textContent);
      return true;
    };
    this.connection.addHandler(keep, null, "message");
    const names = new Map(Object.entries(this.page.Strophe.Status).map(([name, status]) => [status, name]));
    return (status) => this.#status.emit(names.get(status));
  }

  #parse(xml) {
    const stanza = new DOMParser().parseFromString(xml, "text/xml").documentElement;
    stanza.setAttribute("xmlns", "jabber:client");
    return stanza;
  }
}

// Helpers for awaiting events and incoming messages.

import { EventEmitter, once } from "node:events";
import { Failure } from "../step.mjs";

export const DOMAIN = process.env.XMPP_DOMAIN;
export const SERVICE = process.env.XMPP_SERVICE;

// Timeout for one expected event.
const TIMEOUT_MS = 20_000;

/** Wait for the first of these events, and return its name. */
export async function firstOf(emitter, names) {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const events = names.map((name) => once(emitter, name, { signal }).then(() => name));
  try {
    return await Promise.race(events);
  } catch {
    throw new Failure(`none of these events came: ${names.join(", ")}`);
  }
}

/** Buffers a user's incoming message bodies. */
export class Inbox {
  #texts = [];
  #arrival = new EventEmitter();

  constructor(name) {
    this.address = `${name}@${DOMAIN}`;
  }

  /** Buffer a message body. Notifications have none and are ignored. */
  keep(text) {
    if (!text) return;
    this.#texts.push(text);
    this.#arrival.emit("text");
  }

  /** Assert that the next messages have these bodies, in order. */
  async expect(texts) {
    while (this.#texts.length < texts.length) await firstOf(this.#arrival, ["text"]);
    const next = this.#texts.splice(0, texts.length);
    if (next.join("\n") !== texts.join("\n")) {
      throw new Failure(`${this.address} expected:\n${texts.join("\n")}\nand received:\n${next.join("\n")}`);
    }
  }
}

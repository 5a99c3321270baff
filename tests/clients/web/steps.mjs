// Interoperability test for browser XMPP libraries. Stops at the first failing step and reports it. Argument: the
// adapter module (stanza or strophe).

import { Failure, step } from "../step.mjs";
import { SERVICE } from "./inbox.mjs";

const { Session } = await import(`./${process.argv[2]}.mjs`);

// More messages than fit in a BOSH client's concurrent requests.
const COUNT = 20;
const texts = (from, when) => Array.from({ length: COUNT }, (_, index) => `${from} ${when}: ${index} 🌹 <&>`);

const juliet = new Session("juliet", process.env.JULIET_PASSWORD);
const romeo = new Session("romeo", process.env.ROMEO_PASSWORD);

/** Exchange messages and assert exactly-once, in-order delivery. A trailing duplicate fails the next step. */
async function talk(when) {
  for (const text of texts("romeo", when)) romeo.say(juliet, text);
  for (const text of texts("juliet", when)) juliet.say(romeo, text);
  await juliet.expect(texts("romeo", when));
  await romeo.expect(texts("juliet", when));
}

await step("a wrong password is refused", async () => {
  const stranger = new Session("romeo", `not ${process.env.ROMEO_PASSWORD}`);
  if (await stranger.logIn()) throw new Failure("logged in with a wrong password");
});

await step("log in by SCRAM", async () => {
  for (const session of [juliet, romeo]) {
    if (!(await session.logIn())) throw new Failure(`the password of ${session.address} was refused`);
    if (!session.mechanism.startsWith("SCRAM-")) throw new Failure(`authenticated by ${session.mechanism}`);
  }
});

await step("chat both ways", () => talk("at first"));

// BOSH sessions survive dropped connections without stream management.
if (SERVICE.startsWith("wss:")) {
  await step("the connection breaks, and the stream is resumed", async () => {
    if (!romeo.canResume) throw new Failure("romeo has no stream management");
    const missed = texts("juliet", "meanwhile");
    await romeo.breakConnection(() => missed.forEach((text) => juliet.say(romeo, text)));
    await romeo.expect(missed);
  });
}

await step("chat on", () => talk("later"));

await step("log out", async () => {
  await romeo.logOut();
  await juliet.logOut();
});

process.exit(0);

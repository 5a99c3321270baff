// Stream resumption (XEP-0198) with @xmpp/client. Romeo's connection drops and his client resumes automatically. Runs
// once with SASL2 (XEP-0388) and once with RFC 6120 SASL.

import { Failure, step } from "../step.mjs";
import { Session } from "./session.mjs";

/** Assert that each message arrives exactly once. The last one is a barrier: any duplicates would precede it. */
async function expectOnce(session, texts) {
  for (const text of texts) await session.expectMessage(text);
  const repeated = session.kept.filter((stanza) => texts.includes(stanza.getChildText("body")));
  if (repeated.length > 0) throw new Failure(`${session.address} received again: ${repeated.join("\n")}`);
}

for (const saslVersion of [2, 1]) {
  const juliet = new Session("juliet", process.env.JULIET_PASSWORD);
  const romeo = new Session("romeo", process.env.ROMEO_PASSWORD);
  if (saslVersion === 1) romeo.ignoreSasl2();
  const texts = (from) => ["one", "two", "three"].map((text) => `${text} from ${from}, by SASL${saslVersion}`);
  const [fromRomeo, fromJuliet] = [texts("romeo"), texts("juliet")];
  const last = `the last one, by SASL${saslVersion}`;

  await step(`log in by SASL${saslVersion}`, async () => {
    await juliet.goOnline();
    await romeo.goOnline();
    if (romeo.saslVersion !== saslVersion) throw new Failure(`romeo has used SASL${romeo.saslVersion}`);
    await romeo.expectStreamManagement();
  });

  await step("the connection breaks, and the stream is resumed", async () => {
    for (const text of fromRomeo) await romeo.say(juliet.address, text);
    await romeo.breakConnection(async () => {
      for (const text of fromJuliet) await juliet.say(romeo.address, text);
    });
    await romeo.expectStreamManagement();
  });

  await step("all messages arrive once", async () => {
    await romeo.say(juliet.address, last);
    await juliet.say(romeo.address, last);
    await expectOnce(juliet, [...fromRomeo, last]);
    await expectOnce(romeo, [...fromJuliet, last]);
  });

  await step("log out", async () => {
    await romeo.logOut();
    await juliet.logOut();
  });
}

process.exit(0);

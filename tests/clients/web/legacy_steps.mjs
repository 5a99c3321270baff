// Interoperability test for Strophe.js 1.x, with the requests that web apps for Openfire write by hand. Stops at the
// first failing step and reports it. Argument: the library's browser build.

import { deepEqual, equal, ok } from "node:assert/strict";
import { step } from "../step.mjs";
import { DOMAIN, SERVICE } from "./inbox.mjs";
import { Session } from "./legacy_strophe.mjs";

const script = process.argv[2];
const ROOM = `balcony@conference.${DOMAIN}`;
const ROSTER = "<query xmlns='jabber:iq:roster'/>";

const all = (element, name) => Array.from(element.getElementsByTagName(name));
// Stanzas are processed in order, so any round trip acts as a barrier.
const flush = (session) => session.result("get", null, ROSTER);

async function logIn(name) {
  const session = new Session(script, name);
  ok(await session.logIn(process.env[`${name.toUpperCase()}_PASSWORD`]), `the password of ${name} was refused`);
  return session;
}

async function goOnline(name) {
  const session = await logIn(name);
  session.send("<presence/>");
  await flush(session);
  return session;
}

async function chat(when) {
  romeo.say(juliet, `Shall I speak ${when}? 🌹 <&>`);
  await juliet.expect([`Shall I speak ${when}? 🌹 <&>`]);
  juliet.say(romeo, `Ay me, ${when}!`);
  await romeo.expect([`Ay me, ${when}!`]);
}

let juliet;
let romeo;

await step("log in", async () => {
  juliet = await goOnline("juliet");
  romeo = await goOnline("romeo");
});

await step("a wrong password is refused", async () => {
  equal(await new Session(script, "romeo").logIn("not his"), false);
});

await step("chat both ways", () => chat("at first"));

if (SERVICE.startsWith("http")) {
  await step("the BOSH session survives a page reload", async () => {
    await romeo.reload();
    await chat("after the reload");
  });
}

await step("add a contact", async () => {
  romeo.send(`<presence to='${juliet.address}' type='subscribe'/>`);
  await flush(romeo);
  juliet.send(`<presence to='${romeo.address}' type='subscribed'/>`);
  await flush(juliet);

  const items = all(await romeo.result("get", null, ROSTER), "item");
  const roster = items.map((item) => `${item.getAttribute("jid")} ${item.getAttribute("subscription")}`);
  deepEqual(roster, [`${juliet.address} to`]);
});

await step("a contact without a vCard has an empty one", async () => {
  const response = await romeo.result("get", juliet.address, "<vCard xmlns='vcard-temp'/>");
  equal(all(response, "vCard")[0].textContent, "");
});

await step("an error has a legacy code only with Openfire compatibility", async () => {
  const [error] = all(await romeo.request("get", DOMAIN, "<query xmlns='urn:example:unknown'/>"), "error");
  equal(error.firstChild.nodeName, "service-unavailable");
  equal(error.getAttribute("code"), process.env.OPENFIRE_COMPAT ? "503" : null);
});

await step("user search finds a nickname", async () => {
  await juliet.result("set", null, "<vCard xmlns='vcard-temp'><NICKNAME>Ladybird</NICKNAME></vCard>");
  const query = "<query xmlns='jabber:iq:search'><nick>Ladyb</nick></query>";
  const items = all(await romeo.result("set", `search.${DOMAIN}`, query), "item");
  deepEqual(items.map((item) => item.getAttribute("jid")), [juliet.address]);
});

await step("a room has history and live messages", async () => {
  const join = (nickname) => `<presence to='${ROOM}/${nickname}'><x xmlns='http://jabber.org/protocol/muc'/></presence>`;
  const say = (text) => `<message to='${ROOM}' type='groupchat'><body>${text}</body></message>`;
  const acceptDefaults = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
  juliet.send(join("Jule"));
  await juliet.result("set", ROOM, acceptDefaults);
  juliet.send(say("Wherefore art thou?"));
  await juliet.expect(["Wherefore art thou?"]);

  romeo.send(join("Romeo"));
  romeo.send(say("I take thee at thy word"));
  await romeo.expect(["Wherefore art thou?", "I take thee at thy word"]);
  await juliet.expect(["I take thee at thy word"]);
});

await step("purged offline messages are not delivered again", async () => {
  const offline = (action) => `<offline xmlns='http://jabber.org/protocol/offline'><${action}/></offline>`;
  await romeo.logOut();
  juliet.say(romeo, "Good night!");
  await flush(juliet);

  romeo = await logIn("romeo");
  await romeo.result("get", null, offline("fetch"));
  await romeo.expect(["Good night!"]);
  await romeo.result("set", null, offline("purge"));
  await romeo.logOut();

  // A redelivered message would arrive first.
  romeo = await goOnline("romeo");
  await chat("in the morning");
});

process.exit(0);

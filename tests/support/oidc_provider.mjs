// OpenID Connect provider with a single client, built on oidc-provider. `oidc.rs` starts it and drives it through the
// /control/ endpoints.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { json, text } from "node:stream/consumers";

const { packages, port, client } = JSON.parse(process.argv[2]);
const load = (name) => import(createRequire(`${packages}/`).resolve(name));
const { default: Provider } = await load("oidc-provider");
const { createMemoryAdapter } = await load("oidc-provider/lib/adapters/memory_adapter.js");

const HOUR_SECS = 3600;
const DAY_SECS = 24 * HOUR_SECS;
const LOGIN_PAGE = `<!doctype html>
<html lang="en"><title>Provider</title><link rel="icon" href="data:,">
<form method="post"><label>Name <input name="login" autofocus></label><button type="submit">Sign in</button></form>`;

/** Claims by login name. */
const people = new Map();
const adapter = createMemoryAdapter();
let provider = createProvider();
let isStopped = false;

const commands = {
  set_person({ name, claims }) {
    people.set(name, { sub: people.get(name)?.sub ?? randomUUID(), preferred_username: name, ...claims });
  },
  remove_person({ name }) {
    if (!people.delete(name)) throw new Error(`no person ${name}`);
  },
  // Sessions and refresh tokens survive, because the new provider uses the same adapter.
  rotate_keys() {
    provider = createProvider();
  },
  stop() {
    isStopped = true;
  },
  restart() {
    isStopped = false;
  },
  async access_token({ name }) {
    if (!people.has(name)) throw new Error(`no person ${name}`);
    const scope = "openid profile email";
    return new provider.AccessToken({
      accountId: people.get(name).sub,
      client: await provider.Client.find(client.client_id),
      scope,
      resourceServer: { audience: client.client_id, accessTokenFormat: "jwt", scope },
    }).save();
  },
};

createServer((request, response) => {
  serve(request, response).catch((error) => response.writeHead(500).end(error.stack));
}).listen(port, "127.0.0.1");

async function serve(request, response) {
  const [, area, name] = request.url.split("/");
  if (area === "control") return response.end(await commands[name](await json(request)));
  if (isStopped) return request.socket.destroy();
  if (area === "interaction") return interact(request, response);
  return provider.callback()(request, response);
}

/** Prompts until the user enters a known login name, and grants consent automatically. */
async function interact(request, response) {
  const { prompt, params, session, grantId } = await provider.interactionDetails(request, response);
  if (prompt.name === "consent") {
    const earlier = await provider.Grant.find(grantId);
    const grant = earlier ?? new provider.Grant({ accountId: session.accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return provider.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
  }
  const person = people.get(new URLSearchParams(await text(request)).get("login"));
  if (!person) return response.writeHead(200, { "content-type": "text/html; charset=utf-8" }).end(LOGIN_PAGE);
  return provider.interactionFinished(request, response, { login: { accountId: person.sub } });
}

/** Creates a provider with a fresh signing key. */
function createProvider() {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { format: "jwk" } });
  const created = new Provider(`http://localhost:${port}`, {
    adapter,
    clients: [{ ...client, grant_types: ["authorization_code", "refresh_token"] }],
    clientAuthMethods: ["client_secret_basic"],
    jwks: { keys: [privateKey] },
    cookies: { keys: ["cookie-secret"] },
    claims: {
      profile: ["preferred_username", "name", "given_name", "family_name", "groups"],
      email: ["email", "email_verified"],
    },
    // The built-in pages load third-party fonts.
    features: { devInteractions: { enabled: false }, rpInitiatedLogout: { enabled: false } },
    renderError(context, error) {
      context.body = error;
    },
    findAccount: (_, sub) => findPerson(sub) && { accountId: sub, claims: () => findPerson(sub) },
    extraTokenClaims: (_, token) => findPerson(token.accountId),
    rotateRefreshToken: true,
    ttl: {
      AccessToken: HOUR_SECS,
      IdToken: HOUR_SECS,
      Interaction: HOUR_SECS,
      Grant: DAY_SECS,
      RefreshToken: DAY_SECS,
      Session: DAY_SECS,
    },
  });
  created.use(forgetRemovedPerson);
  for (const event of ["server_error", "authorization.error", "grant.error", "userinfo.error"]) {
    created.on(event, (_, error) => console.log(event, error.error_detail ?? error.error_description ?? error));
  }
  return created;
}

/** Destroys a removed user's browser session, so that the login page appears again. */
async function forgetRemovedPerson(context, next) {
  const session = await provider.Session.get(context);
  if (session.accountId && !findPerson(session.accountId)) await session.destroy();
  await next();
}

function findPerson(sub) {
  return [...people.values()].find((person) => person.sub === sub);
}

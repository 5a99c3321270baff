// Configures and starts the web client. Converse.js, contacts.js and people.js must be loaded first.
// After SSO or a login handoff from another page, the dataset includes a JID and a per-browser password.
const { domain, files, language, uploads, jid, password, csrf, usersMayInvite } = document.body.dataset;
const query = new URLSearchParams(location.search);
const [user, contact] = [jid ?? query.get("user"), query.get("with")];

// The admin console links here with a login ticket. Reload even if the ticket is empty, because the browser withholds
// SameSite cookies on cross-site navigation.
const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
if (ticket !== null) {
  history.replaceState(null, "", location.pathname + location.search);
  await fetch("/account/ticket", { method: "POST", body: new URLSearchParams({ ticket }) }).catch(console.error);
  location.replace(location.href);
  await new Promise(() => {});
}

// COMPAT(Converse.js, 14): logs in the browser's previous user even if the link is for a different one.
const LAST_USER = "conversejs-session-jid";
if (user && localStorage.getItem(LAST_USER) !== user) localStorage.removeItem(LAST_USER);

// Hostnames that identify this server in upload URLs. A URL carries the sender's view of the hostname and port, which
// may be unreachable from this browser or present an untrusted certificate.
const ownNames = [location.href, uploads, `https://${domain}`].map((url) => new URL(url).hostname);
ownNames.push("localhost", "127.0.0.1", "[::1]");

// Rewrites this server's upload URLs to the page's origin. Returns other URLs unchanged.
function atThisOrigin(link) {
  const [, name, path] = /^https?:\/\/([^/]+?)(?::\d+)?(\/upload\/[0-9a-f]{32}\/[^/]+)$/.exec(link) ?? [];
  return ownNames.includes(name) ? location.origin + path : link;
}

// Converse.js fetches encrypted files itself and has no hook for rewriting their URLs.
const plainFetch = window.fetch;
window.fetch = (link, options) => plainFetch(atThisOrigin(link), options);

const INVITE = "urn:xmpp:invite#invite";
const CREATE_ACCOUNT = "urn:xmpp:invite#create-account";

const copyOf = (template) => document.getElementById(template).content.cloneNode(true);

// Creates a custom element class that renders the given <template>.
const elementWith = (template) =>
  class extends HTMLElement {
    connectedCallback() {
      this.replaceChildren(copyOf(template));
    }
  };

// Builds the panel of suggested actions shown while no chat is open.
function startPanel({ api, session }) {
  const { Model, stx } = converse.env;
  const panel = document.createElement("section");
  panel.className = "start";
  panel.append(copyOf("brand"), copyOf("start"));
  const part = (selector) => panel.querySelector(selector);
  const actions = {
    write: (event) => api.modal.show("converse-new-chat-modal", { model: new Model() }, event),
    room: (event) => api.modal.show("converse-add-muc-modal", { model: new Model() }, event),
    // XEP-0401 §5.1.
    async invite() {
      const request = stx`<iq xmlns="jabber:client" type="set" to="${session.get("domain")}">
        <command xmlns="http://jabber.org/protocol/commands" action="execute" node="${INVITE}"/></iq>`;
      const answer = await api.sendIQ(request, undefined, false);
      const link = answer?.querySelector("field[var=landing-url] value")?.textContent;
      part("code").textContent = link;
      part(".invitation").hidden = !link;
      part(".failure").hidden = Boolean(link);
    },
    async copy({ target }) {
      await navigator.clipboard.writeText(part("code").textContent);
      target.textContent = target.dataset.copied;
    },
  };
  panel.addEventListener("click", (event) => actions[event.target.dataset.action]?.(event));
  api.listen.on("connected", async () => {
    part(".invitation").hidden = true;
    const commands = await api.adhoc.getCommands(session.get("domain"));
    const needed = usersMayInvite === undefined ? CREATE_ACCOUNT : INVITE;
    part("[data-action=invite]").hidden = !commands.some(({ node }) => node === needed);
  });
  return panel;
}

// If the user has exactly one contact, as the first administrator does, opens that chat.
function openOnlyContact({ api, state }) {
  const only = state.roster.length === 1 && state.roster.at(0);
  const hasChat = state.chatboxes.some((chat) => chat.id !== "controlbox");
  if (only && only.get("subscription") === "both" && !hasChat) api.chats.open(only.id, {}, true);
}

// XEP-0045 §10.1.1: status code indicating that the join created the room.
const ROOM_CREATED = "201";
// Values for the muc#roomconfig_* fields. Clients offer encryption only in members-only, non-anonymous rooms.
const ROOM_ACCESS = {
  private: { publicroom: false, membersonly: true, whois: "anyone" },
  public: { publicroom: true, membersonly: false },
};

// Sets the options that the client submits when it next configures a room.
function setRoomConfig(room, options) {
  const { roomname } = room.get("roomconfig") ?? {};
  room.set({ auto_configure: true, roomconfig: { ...(roomname && { roomname }), persistentroom: true, ...options } });
}

// Asks the creator of a room whether it is private or public. Dismissing the dialog makes it private.
function askForRoomAccess(room) {
  const dialog = copyOf("room-access").querySelector("dialog");
  dialog.querySelector(".address").textContent = room.get("jid");
  const save = async (access) => {
    try {
      setRoomConfig(room, ROOM_ACCESS[access]);
      await room.autoConfigureChatRoom();
      await room.refreshDiscoInfo();
      dialog.remove();
    } catch (error) {
      console.error(error);
      dialog.querySelector(".failure").hidden = false;
      dialog.showModal();
    }
  };
  for (const button of dialog.querySelectorAll("button")) {
    button.addEventListener("click", () => (button.value === "close" ? dialog.remove() : save(button.value)));
  }
  dialog.addEventListener("close", () => save("private"));
  document.body.append(dialog);
  dialog.showModal();
}

converse.plugins.add("hearth", {
  initialize() {
    const { api, exports, session } = this._converse;
    // The default login footer loads third-party images.
    api.elements.define("converse-footer", elementWith("login-links"));
    api.elements.define("converse-brand-logo", elementWith("brand"));
    const start = startPanel(this._converse);
    api.elements.define(
      "converse-roster",
      class extends api.elements.registry["converse-roster"] {
        render() {
          return converse.env.html`${super.render()}${start}`;
        }
      },
    );
    for (const event of ["rosterContactsFetched", "rosterPush"]) {
      api.listen.on(event, () => api.waitUntil("chatBoxesFetched").then(() => openOnlyContact(this._converse)));
    }
    // Log out of the account portal too, or reloading the page would log the user back in.
    api.listen.on("logout", async () => {
      if (!password) return;
      await plainFetch("/account/logout", { method: "POST", body: new URLSearchParams({ csrf }) });
      location.replace("/chat");
    });
    api.listen.on("beforeMessageBodyTransformed", (text) => {
      const show = text.addHyperlinkTemplate.bind(text);
      text.addHyperlinkTemplate = (link) => show({ ...link, url: atThisOrigin(link.url) });
    });
    // COMPAT(Converse.js, 14): after a reload, it resumes the stream (XEP-0198) but sends from a new resource, which
    // would cause a stream error.
    api.listen.on("afterResourceBinding", () => session.save({ bound_jid: session.get("jid") }));
    api.listen.on("setUserJID", () => {
      if (session.get("smacks_stream_id") && session.get("bound_jid")) session.save({ jid: session.get("bound_jid") });
    });
    // COMPAT(Converse.js, 14): after approving a subscription, it calls the wrong method to subscribe back.
    const { subscribe } = exports.RosterContact.prototype;
    exports.RosterContact.prototype.subscribe = function (...listeners) {
      return listeners.length ? subscribe.apply(this, listeners) : this.subscribeToPresence();
    };
    // Any join can create a room: from the dialog, a link, a bookmark or an invitation. Until the user answers, the room
    // is persistent and unlisted. It is not members-only yet, or an unattended tab could lock a whole team out.
    const { onOwnPresence } = exports.MUC.prototype;
    exports.MUC.prototype.onOwnPresence = async function (presence) {
      const isNew = presence.codes.includes(ROOM_CREATED);
      if (isNew) setRoomConfig(this, { publicroom: false });
      try {
        await onOwnPresence.call(this, presence);
      } finally {
        if (isNew) askForRoomAccess(this);
      }
    };
    // Autocomplete room names from this server's public rooms (XEP-0433).
    // COMPAT(Converse.js, 14): uses a draft namespace.
    converse.env.Strophe.addNamespace("MUCSEARCH", "urn:xmpp:channel-search:0:search");
    api.listen.on("connected", async () => {
      const service = await converse.env.u.muc.getDefaultMUCService();
      if (service) api.settings.set("muc_search_service", service);
    });
  },
});

converse.initialize({
  whitelisted_plugins: ["hearth-contacts", "hearth-people", "hearth"],
  assets_path: files,
  websocket_url: `${location.protocol === "https:" ? "wss" : "ws"}://${location.host}/ws`,
  discover_connection_methods: false,
  default_domain: domain,
  jid: user ?? undefined,
  // Per-browser passwords work only with SASL PLAIN.
  ...(password && { password, auto_login: true, connection_options: { mechanisms: [converse.env.Strophe.SASLPlain] } }),
  auto_join_private_chats: contact ? [contact] : [],
  // Converse.js has no "zh" locale to fall back to, so map Simplified Chinese tags to "zh_CN".
  i18n: /^zh(-Hans.*|-CN|-SG)?$/i.test(language || navigator.language) ? "zh_CN" : language || undefined,
  // Use one theme for both modes. chat.css supplies the light and dark colors.
  dark_theme: "classic",
  // Users register through invitations instead.
  allow_registration: false,
  muc_nickname_from_jid: true,
  // Embed only this server's media. Remote media would leak the user's IP address.
  render_media: ownNames,
  allowed_audio_domains: ownNames,
  allowed_image_domains: ownNames,
  allowed_video_domains: ownNames,
  embed_3rd_party_media_players: false,
  // By default, Converse.js queries third-party services for provider and room suggestions.
  autocomplete_providers_url: "",
  // COMPAT(Converse.js, 14): if this is empty, the room dialog has no input field.
  muc_search_service: domain,
});

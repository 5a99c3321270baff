// Starts the chat client, Converse.js. Its own script and contacts.js have been loaded before.
// After single sign-on or a hand-over from another page, the page has an address and a password for this browser.
const { domain, files, language, uploads, jid, password, csrf, usersMayInvite } = document.body.dataset;
const query = new URLSearchParams(location.search);
const [user, contact] = [jid ?? query.get("user"), query.get("with")];

// The console leads here with a ticket, which may be empty. The page is loaded again in both cases: a browser that comes
// from another site does not send its cookies.
const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
if (ticket !== null) {
  history.replaceState(null, "", location.pathname + location.search);
  await fetch("/account/ticket", { method: "POST", body: new URLSearchParams({ ticket }) }).catch(console.error);
  location.replace(location.href);
  await new Promise(() => {});
}

// COMPAT(Converse.js, 14): otherwise it logs in the last user of this browser, whoever the link is for.
const LAST_USER = "conversejs-session-jid";
if (user && localStorage.getItem(LAST_USER) !== user) localStorage.removeItem(LAST_USER);

// Names of this server in the links to its files. A link has the name and the port at which its sender reaches the
// server. This browser may not reach that port, or may not trust its certificate.
const ownNames = [location.href, uploads, `https://${domain}`].map((url) => new URL(url).hostname);
ownNames.push("localhost", "127.0.0.1", "[::1]");

// Turns a link to a file of this server into one with the origin of this page. Other links stay as they are.
function atThisOrigin(link) {
  const [, name, path] = /^https?:\/\/([^/]+?)(?::\d+)?(\/upload\/[0-9a-f]{32}\/[^/]+)$/.exec(link) ?? [];
  return ownNames.includes(name) ? location.origin + path : link;
}

// The client fetches encrypted files itself, and has no hook for their addresses.
const plainFetch = window.fetch;
window.fetch = (link, options) => plainFetch(atThisOrigin(link), options);

const INVITE = "urn:xmpp:invite#invite";
const CREATE_ACCOUNT = "urn:xmpp:invite#create-account";

const copyOf = (template) => document.getElementById(template).content.cloneNode(true);

// An element that shows a template of this page.
const elementWith = (template) =>
  class extends HTMLElement {
    connectedCallback() {
      this.replaceChildren(copyOf(template));
    }
  };

// What a user can do while no chat is open.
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

// Somebody with one contact, such as the first administrator, gets that chat opened.
function openOnlyContact({ api, state }) {
  const only = state.roster.length === 1 && state.roster.at(0);
  const hasChat = state.chatboxes.some((chat) => chat.id !== "controlbox");
  if (only && only.get("subscription") === "both" && !hasChat) api.chats.open(only.id, {}, true);
}

// XEP-0045 §10.1.1: the status code that says that joining has created the room.
const ROOM_CREATED = "201";
// Values for the muc#roomconfig_* fields. Apps only offer encryption in members-only rooms that show real addresses.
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
    // The client's own footer of the login page loads pictures from another site.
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
    // Otherwise the next person at this browser would only have to reload the page.
    api.listen.on("logout", async () => {
      if (!password) return;
      await plainFetch("/account/logout", { method: "POST", body: new URLSearchParams({ csrf }) });
      location.replace("/chat");
    });
    api.listen.on("beforeMessageBodyTransformed", (text) => {
      const show = text.addHyperlinkTemplate.bind(text);
      text.addHyperlinkTemplate = (link) => show({ ...link, url: atThisOrigin(link.url) });
    });
    // COMPAT(Converse.js, 14): after a reload it resumes its stream (XEP-0198), but sends with a new resource. The server
    // would end the stream for that.
    api.listen.on("afterResourceBinding", () => session.save({ bound_jid: session.get("jid") }));
    api.listen.on("setUserJID", () => {
      if (session.get("smacks_stream_id") && session.get("bound_jid")) session.save({ jid: session.get("bound_jid") });
    });
    // COMPAT(Converse.js, 14): after accepting a contact, it calls the wrong method to ask for their presence in return.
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
    // The field for a room suggests the public rooms of this server (XEP-0433).
    // COMPAT(Converse.js, 14): it uses the namespace of a draft.
    converse.env.Strophe.addNamespace("MUCSEARCH", "urn:xmpp:channel-search:0:search");
    api.listen.on("connected", async () => {
      const service = await converse.env.u.muc.getDefaultMUCService();
      if (service) api.settings.set("muc_search_service", service);
    });
  },
});

converse.initialize({
  whitelisted_plugins: ["hearth-contacts", "hearth"],
  assets_path: files,
  websocket_url: `${location.protocol === "https:" ? "wss" : "ws"}://${location.host}/ws`,
  discover_connection_methods: false,
  default_domain: domain,
  jid: user ?? undefined,
  // The password of a browser works with PLAIN only.
  ...(password && { password, auto_login: true, connection_options: { mechanisms: [converse.env.Strophe.SASLPlain] } }),
  auto_join_private_chats: contact ? [contact] : [],
  // The client has no language "zh", and then would not find Chinese for "zh" or "zh-Hans".
  i18n: /^zh(-Hans.*|-CN|-SG)?$/i.test(language || navigator.language) ? "zh_CN" : language || undefined,
  // One theme, whose colours chat.css sets for light and dark.
  dark_theme: "classic",
  // People get an account by an invitation.
  allow_registration: false,
  muc_nickname_from_jid: true,
  // Pictures, sounds and films of other servers are not shown. Those would learn the reader's address.
  render_media: ownNames,
  allowed_audio_domains: ownNames,
  allowed_image_domains: ownNames,
  allowed_video_domains: ownNames,
  embed_3rd_party_media_players: false,
  // By default, the client asks other servers for a list of providers, and for rooms.
  autocomplete_providers_url: "",
  // COMPAT(Converse.js, 14): if this is empty, the dialog for rooms has no field.
  muc_search_service: domain,
});

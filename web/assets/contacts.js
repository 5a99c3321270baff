// Converse.js plugin for rosters with thousands of contacts. Without it, Converse.js rewrites a collection's whole
// index for each entry, fetches every contact's vCard, and re-renders the roster on every presence update.

// Maximum number of contacts rendered. The rest are reachable through search.
const SHOWN_MAX = 60;
// Batching windows for storage writes and rendering.
const STORE_DELAY_MS = 1000;
const DRAW_DELAY_MS = 200;

// Patches a collection class to persist the entries that match `isKept` as a single record.
function storeAsOneRecord(List, isKept = () => true) {
  const { fetch } = List.prototype;
  List.prototype.fetch = function (options) {
    const { storage } = this;
    if (!Object.hasOwn(storage, "findAll")) {
      const key = storage.getItemName("all");
      let timer;
      const flush = async () => {
        if (!timer) return;
        timer = clearTimeout(timer);
        const entries = this.filter(isKept).map((entry) => entry.toJSON());
        await storage.store.setItem(key, entries);
      };
      storage.save = storage.destroy = async (entry) => {
        timer ??= setTimeout(flush, STORE_DELAY_MS);
        return entry;
      };
      storage.findAll = () => flush().then(async () => (await storage.store.getItem(key)) ?? []);
      addEventListener("pagehide", flush);
    }
    return fetch.call(this, options);
  };
}

// Always requests the full roster, because batched writes can leave the cached copy stale.
function fetchWholeRoster(client) {
  const { api, exports, state } = client;
  api.settings.set("enable_roster_versioning", false);
  const { fetchRosterContacts } = exports.RosterContacts.prototype;
  exports.RosterContacts.prototype.fetchRosterContacts = function () {
    client.session.set("roster_cached", false);
    return fetchRosterContacts.call(this);
  };
  // Converse.js does not evict contacts that were removed on the server.
  api.listen.on("roster", (answer) => {
    if (answer.getAttribute("type") !== "result") return;
    const known = new Set(Array.from(answer.querySelectorAll("item"), (item) => item.getAttribute("jid")));
    const isGone = (contact) => !known.has(contact.id) && !contact.isUnsaved() && !contact.get("requesting");
    for (const contact of state.roster.filter(isGone)) contact.destroy();
  });
}

const isFetched = (vcard) => vcard.has("vcard_updated") || vcard.has("vcard_error");

// Defers fetching a vCard until the contact scrolls into view or their chat is opened.
function fetchVCardsLazily({ api, exports: { RosterContact }, state }) {
  // COMPAT(Converse.js, 14): sets this flag only after requesting the vCard.
  const { getVCard } = RosterContact.prototype;
  RosterContact.prototype.getVCard = function () {
    this.lazy_load_vcard = true;
    return getVCard.call(this);
  };
  // Presence with an avatar hash triggers an update with a JID string as the target.
  const { update } = api.vcard;
  api.vcard.update = async (target, force) => {
    const vcard = typeof target === "string" && state.roster?.get(target)?.vcard;
    if (!vcard?.lazy_load || isFetched(vcard)) return update.call(api.vcard, target, force);
  };
  api.listen.on("chatBoxInitialized", async (chat) => (await chat.getVCard())?.trigger("visibilityChanged"));
}

// Reimplements the roster filter predicate, which Converse.js does not export.
function matcher(filter) {
  const [type, status, text] = ["type", "state", "text"].map((name) => (filter.get(name) ?? "").toLowerCase());
  if (type === "groups") return (contact) => !text || contact.get("groups").some((it) => it.toLowerCase().includes(text));
  if (type === "items") return (contact) => `${contact.getDisplayName()} ${contact.id}`.toLowerCase().includes(text);
  if (status === "unread_messages") return (contact) => contact.get("num_unread") > 0;
  return (contact) => contact.getStatus().includes(status) || (status === "online" && contact.getStatus() === "chat");
}

// Renders at most SHOWN_MAX contacts: unread messages and pending requests first, then open chats, then online
// contacts.
function drawFewContacts({ api, state }) {
  const isLong = () => state.roster?.length > SHOWN_MAX;
  const rank = (contact) => {
    if (contact.get("num_unread") || contact.get("requesting")) return 0;
    if (state.chatboxes.get(contact.id)) return 1;
    return contact.getStatus() === "offline" ? 3 : 2;
  };
  const note = document.createElement("p");
  note.className = "more-contacts";
  note.append(document.getElementById("more-contacts").content);
  api.elements.define(
    "converse-roster",
    class extends api.elements.registry["converse-roster"] {
      async scheduleUpdate() {
        if (isLong()) await new Promise((resolve) => setTimeout(resolve, DRAW_DELAY_MS));
        return super.scheduleUpdate();
      }

      render() {
        const found = isLong() ? state.roster.filter(matcher(state.roster_filter)) : null;
        const list = found ? this.renderFirst(found) : super.render();
        return converse.env.html`${list}${found?.length > SHOWN_MAX ? note : ""}`;
      }

      renderFirst(contacts) {
        // Do not sort by vCard name: each lazily loaded vCard would reorder the list and trigger more fetches.
        const keyed = contacts.map((contact) => [`${rank(contact)}${contact.get("nickname") || contact.id}`.toLowerCase(), contact]);
        const first = keyed.sort(([one], [other]) => (one < other ? -1 : 1)).slice(0, SHOWN_MAX);
        this.model.set("filter_visible", true, { silent: true });
        // The Converse.js template reads contacts from this iterator.
        state.roster[Symbol.iterator] = () => first.map(([, contact]) => contact).values();
        try {
          return super.render();
        } finally {
          delete state.roster[Symbol.iterator];
        }
      }
    },
  );
}

converse.plugins.add("hearth-contacts", {
  initialize() {
    const { RosterContacts, Presences, VCards } = this._converse.exports;
    storeAsOneRecord(RosterContacts);
    storeAsOneRecord(Presences, (presence) => presence.getStatus() !== "offline");
    storeAsOneRecord(VCards, isFetched);
    fetchWholeRoster(this._converse);
    fetchVCardsLazily(this._converse);
    drawFewContacts(this._converse);
  },
});

// Converse.js plugin that finds people by name and shows their real names.

// The fields in which a user picks a person: to chat with, to add as a contact, or to invite to a room.
const PERSON_FIELDS = `:is(converse-new-chat-modal, converse-add-contact-modal) converse-autocomplete[name=jid],
  converse-muc-invite-modal converse-autocomplete[name=invitee_jids]`;

// Redefines one of Converse.js's custom elements. `extend` takes the current class and returns a subclass.
const extendElement = (api, name, extend) => api.elements.define(name, extend(api.elements.registry[name]));

// Searches the host's users (XEP-0055). Converse.js's own `xhr_user_search_url` would need an HTTP endpoint with a
// second login and a second set of visibility rules.
async function searchDirectory({ api, session }, text) {
  const request = converse.env.stx`<iq xmlns="jabber:client" type="set" to="${session.get("domain")}">
    <query xmlns="jabber:iq:search"><x xmlns="jabber:x:data" type="submit">
      <field var="FORM_TYPE"><value>jabber:iq:search</value></field>
      <field var="search"><value>${text}</value></field>
      <field var="Username"><value>1</value></field>
      <field var="Name"><value>1</value></field>
    </x></query></iq>`;
  // If search is disabled, the error response has no items, which leaves only the user's contacts.
  const response = await api.sendIQ(request, undefined, false);
  return Array.from(response?.querySelectorAll("item") ?? [], (item) => {
    const value = (name) => item.querySelector(`field[var=${name}] value`)?.textContent;
    return { jid: value("jid"), name: value("Name") };
  });
}

// Returns autocomplete suggestions from the user's contacts and the host's directory.
async function suggestPeople(client, input) {
  const text = input.trim();
  const needle = text.toLowerCase();
  // Leave a JID as typed, so that Enter cannot replace it with a similar one. A single character is a useful query only
  // in scripts such as Chinese.
  if (text.includes("@") || /^[ -~]?$/.test(text)) return [];

  const username = ({ jid }) => jid.split("@")[0];
  const contacts = client.state.roster
    .map((contact) => ({ jid: contact.id, name: contact.getDisplayName({ no_jid: true }) }))
    .filter((contact) => `${contact.name ?? ""} ${username(contact)}`.toLowerCase().includes(needle));
  const people = new Map();
  for (const person of [...contacts, ...(await searchDirectory(client, text))]) {
    if (!people.get(person.jid)?.name) people.set(person.jid, person);
  }
  people.delete(client.session.get("bare_jid"));

  // Names are not unique and anyone can choose theirs, so always show the JID too.
  return Array.from(people.values())
    .sort((one, other) => (username(other) === needle) - (username(one) === needle))
    .map(({ jid, name }) => ({ label: name && name !== jid ? `${name} (${jid})` : jid, value: jid }));
}

function findPeopleByName(client) {
  const { api } = client;
  const { html } = converse.env;
  const label = document.getElementById("person-label").content.textContent;
  extendElement(
    api,
    "converse-autocomplete",
    (Base) =>
      class extends Base {
        firstUpdated() {
          super.firstUpdated();
          if (!this.matches(PERSON_FIELDS)) return;
          // By default, the component matches the last word against the JID and replaces only that word.
          Object.assign(this.auto_complete, {
            auto_first: true,
            data: (suggestion) => suggestion,
            filter: () => true,
            match_current_word: false,
            min_chars: 1,
            sort: null,
            list: async (text) => {
              const suggestions = await suggestPeople(client, text);
              return text === this.auto_complete.input.value ? suggestions : [];
            },
          });
          this.auto_complete.input.placeholder = label;
          // Enter must not pick a suggestion for text that has changed since.
          this.auto_complete.input.addEventListener("input", () => this.auto_complete.close());
        }
      },
  );
  // COMPAT(Converse.js, 14): this dialog has a plain text field.
  extendElement(
    api,
    "converse-new-chat-modal",
    (Base) =>
      class extends Base {
        renderModal() {
          const error = this.model.get("error");
          return html`<div class="modal-body">
            ${error ? html`<div class="alert alert-danger" role="alert">${error}</div>` : ""}
            <form class="converse-form" @submit=${(event) => this.startChatFromForm(event)}>
              <label class="d-block mb-3">
                <span class="form-label d-block">${label}</span>
                <converse-autocomplete name="jid" position="below" required .list=${[]}></converse-autocomplete>
              </label>
              <button type="submit" class="btn btn-primary">${client.__("Start Chat")}</button>
            </form>
          </div>`;
        }
      },
  );
}

// Returns the user's nickname for a room, given by JID or by name. The full name is used only in this server's rooms, so
// that joining a public room elsewhere does not disclose it. A nickname in the user's profile takes precedence.
async function nicknameFor({ api, exports, state }, room) {
  const vcard = await state.profile.getVCard();
  if (!vcard.has("vcard_updated")) await api.vcard.update(vcard);
  const [, service] = room.trim().toLowerCase().split("@");
  const isLocal = service === undefined || service === (await converse.env.u.muc.getDefaultMUCService());
  return (isLocal && !vcard.get("nickname") && vcard.get("fullname")) || exports.getDefaultMUCNickname();
}

function showRealNames(client) {
  const { api, exports, session, state } = client;
  // Converse.js prefers the vCard's nickname, which is often just the username.
  exports.VCard.prototype.getDisplayName = function () {
    return this.get("fullname") || this.get("nickname") || this.get("jid");
  };

  api.listen.on("getNicknameForMUC", (room, nickname) => nickname ?? nicknameFor(client, room.get("jid")));
  // COMPAT(Converse.js, 14): skips that hook for a bookmark without a nickname.
  const { create } = api.rooms;
  api.rooms.create = async (room, options) =>
    create.call(api.rooms, room, { ...options, nick: options?.nick || (await nicknameFor(client, room)) });
  // The join dialog always submits a nickname, so keep its suggestion in step with the room until the user edits it.
  extendElement(
    api,
    "converse-add-muc-modal",
    (Base) =>
      class extends Base {
        #isNicknameEdited = false;

        firstUpdated(changes) {
          super.firstUpdated(changes);
          this.addEventListener("input", ({ target }) => {
            this.#isNicknameEdited ||= target.name === "nickname";
            this.#suggestNickname();
          });
          this.addEventListener("autocomplete-select", () => this.#suggestNickname());
          this.#suggestNickname();
        }

        async openChatRoom(event) {
          event.preventDefault();
          await this.#suggestNickname();
          return super.openChatRoom(event);
        }

        async #suggestNickname() {
          const nickname = await nicknameFor(client, this.querySelector("input[name=chatroom]")?.value ?? "");
          const field = this.querySelector("input[name=nickname]");
          if (field && !this.#isNicknameEdited) field.value = nickname;
        }
      },
  );

  // Two people can have the same name. Converse.js resolves a conflict only for its own default nickname.
  const { onNicknameClash } = exports.MUC.prototype;
  exports.MUC.prototype.onNicknameClash = function (presence) {
    const { Strophe } = converse.env;
    const nickname = Strophe.getResourceFromJid(presence.getAttribute("from"));
    if (nickname !== state.profile.vcard?.get("fullname")) return onNicknameClash.call(this, presence);
    return this.join(`${nickname} (${Strophe.getNodeFromJid(session.get("bare_jid"))})`);
  };
}

converse.plugins.add("hearth-people", {
  initialize() {
    findPeopleByName(this._converse);
    showRealNames(this._converse);
  },
});

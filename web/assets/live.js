// Lets the server render timestamps in the browser's time zone.
document.cookie = `hearth-time-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}; Path=/; Max-Age=31536000; SameSite=Strict`;

// Refreshes relative timestamps ("2 minutes ago"), correcting for skew between the browser and server clocks.
(() => {
  const words = new Intl.RelativeTimeFormat(document.documentElement.lang);
  const offset = Number(document.body.dataset.now) - Date.now();
  setInterval(() => {
    for (const time of document.querySelectorAll("time[data-ago]")) {
      const minutes = (Date.parse(time.dateTime) - Date.now() - offset) / 60000;
      const [unit, size] = [["day", 1440], ["hour", 60], ["minute", 1]].find(([, size]) => Math.abs(minutes) >= size) ?? [];
      if (unit && Math.abs(minutes) < 31 * 1440) time.textContent = words.format(Math.trunc(minutes / size), unit);
    }
  }, 30000);
})();

// Chart tooltip. data-values is tab-separated: a header row of series names, then one row per sample with its x
// position in percent, its time and one value per series.
(() => {
  const add = (parent, tag, className, textContent) => parent.appendChild(Object.assign(document.createElement(tag), { className, textContent }));
  const cursor = add(document.body, "div", "cursor");
  const values = add(cursor, "div", "values");
  cursor.hidden = true;
  cursor.ariaHidden = "true";
  addEventListener("pointermove", ({ target, clientX }) => {
    const plot = target.closest?.("[data-values]");
    cursor.hidden = !plot;
    if (!plot) return;
    const box = plot.getBoundingClientRect();
    const away = ([place]) => Math.abs(box.left + box.width * place / 100 - clientX);
    const [names, ...rows] = plot.dataset.values.split("\n").map((row) => row.split("\t"));
    const [place, time, ...numbers] = rows.reduce((best, row) => away(row) < away(best) ? row : best);
    values.replaceChildren();
    add(values, "small", "", time);
    numbers.forEach((number, index) => number && add(add(values, "p", `key color-${index % 8}`, names[index]), "b", "", number));
    values.classList.toggle("left", place > 50);
    const [left, top] = [scrollX + box.left + box.width * place / 100, scrollY + box.top];
    Object.assign(cursor.style, { left: `${left}px`, top: `${top}px`, height: `${box.height}px` });
  });
})();

// Closes the mobile menu on Escape or when it loses focus.
(() => {
  const menu = document.querySelector(".menu");
  menu.addEventListener("keydown", (event) => {
    if (event.key !== "Escape" || !menu.open) return;
    menu.open = false;
    menu.querySelector("summary").focus();
  });
  menu.addEventListener("focusout", (event) => {
    if (event.relatedTarget && !menu.contains(event.relatedTarget)) menu.open = false;
  });
  // In a short viewport, the current sidebar item may be below the fold.
  document.querySelector(".side [aria-current]")?.scrollIntoView({ block: "nearest" });
  // Center the current tab. scrollIntoView would also scroll the page and move the keyboard focus starting point.
  for (const link of document.querySelectorAll(":is(.tabs, .parts, .ranges, .views) > [aria-current]")) {
    const [row, place] = [link.parentElement, link.getBoundingClientRect()];
    row.scrollLeft = place.left + place.width / 2 - innerWidth / 2;
  }
})();

// Copy buttons: data-copy is the source element's ID. They stay hidden if the Clipboard API is unavailable.
for (const button of document.querySelectorAll("[data-copy]")) {
  if (!navigator.clipboard) break;
  button.hidden = false;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(document.getElementById(button.dataset.copy).textContent);
    button.textContent = button.dataset.copied;
  });
}

// "Select all" checkbox in table headers.
for (const all of document.querySelectorAll("[data-tick-all]")) {
  all.hidden = false;
  all.addEventListener("change", () => {
    for (const box of all.closest("table").querySelectorAll("tbody [type=checkbox]")) box.checked = all.checked;
  });
}

// Live updates. Each server-sent event carries HTML for the element whose data-live attribute matches the event name.
(() => {
  const { events: url, visible } = document.currentScript.dataset;
  const elements = document.querySelectorAll("[data-live]");
  const pause = document.querySelector("[data-pause]");
  const loginEnded = document.getElementById("login-ended");
  let source, staleTimer, isNew = false, isPaused = false;

  function connect() {
    source = new EventSource(url);
    for (const element of elements) {
      source.addEventListener(element.dataset.live, (event) => {
        if (isNew) begin();
        if (element.dataset.keep) return isPaused || add(element, event.data);
        const focused = document.activeElement;
        morph(element, new DOMParser().parseFromString(event.data, "text/html").body);
        if (focused === document.activeElement) return;
        const again = focused.isConnected ? focused : document.getElementById(focused.id);
        again?.focus({ preventScroll: true });
      });
    }
    source.addEventListener("ended", () => {
      disconnect();
      loginEnded.hidden = false;
      // If a form has unsaved input, log in from a new tab so that the user can still submit it.
      const fields = [...document.querySelectorAll("main :is(input, textarea)")];
      const hasText = fields.some((field) => field.value !== field.defaultValue);
      loginEnded.querySelector("a").target = hasText ? "_blank" : "";
    });
    source.addEventListener("open", () => {
      isNew = true;
      clearTimeout(staleTimer);
      staleTimer = undefined;
      document.body.classList.remove("disconnected");
    });
    // Mark the page as stale after 3 seconds without a connection.
    source.addEventListener("error", () => {
      staleTimer ??= setTimeout(() => document.body.classList.add("disconnected"), 3000);
    });
  }

  // Clears appended lists, because each new connection replays them from the start.
  function begin() {
    isNew = false;
    loginEnded.hidden = true;
    for (const element of elements) if (element.dataset.keep && !isPaused) element.replaceChildren();
  }

  function disconnect() {
    source.close();
    clearTimeout(staleTimer);
    staleTimer = undefined;
  }

  // Patches `old` in place to match `next`, preserving focus, selection and clicks in progress. Children are matched by
  // ID if they have one, and otherwise by position.
  function morph(old, next) {
    const kept = new Set(Array.from(next.children, idOf));
    for (const child of [...old.children]) if (idOf(child) && !kept.has(idOf(child))) child.remove();
    let place = old.firstChild;
    for (const wanted of [...next.childNodes]) {
      const id = idOf(wanted);
      const known = id ? [...old.children].find((child) => idOf(child) === id) : place;
      // Drop stale unkeyed DOM nodes that precede the match.
      while (id && known && place && place !== known && !idOf(place)) place = drop(place);
      if (!known || known.nodeName !== wanted.nodeName || (!id && idOf(known))) {
        old.insertBefore(wanted, place);
        continue;
      }
      if (known === place) place = place.nextSibling;
      else old.insertBefore(known, place);
      update(known, wanted);
    }
    while (place) place = drop(place);
  }

  // Reads the attribute, because a form control named "id" shadows `form.id`.
  function idOf(node) {
    return node.getAttribute?.("id");
  }

  function drop(node) {
    const after = node.nextSibling;
    node.remove();
    return after;
  }

  function update(old, next) {
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.data !== next.data) old.data = next.data;
      return;
    }
    // Preserve the user's expanded or collapsed state.
    if (old.nodeName === "DETAILS") next.open = old.open;
    for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    morph(old, next);
  }

  // Appends to a list, evicting the oldest entries beyond the data-keep limit.
  function add(element, html) {
    const isAtEnd = element.scrollHeight - element.scrollTop - element.clientHeight < 40;
    const page = new DOMParser().parseFromString(html, "text/html");
    element.append(...page.body.childNodes);
    while (element.childElementCount > Number(element.dataset.keep)) element.firstElementChild.remove();
    if (isAtEnd) element.scrollTop = element.scrollHeight;
  }

  if (pause) {
    pause.hidden = false;
    pause.addEventListener("click", () => {
      isPaused = !isPaused;
      pause.setAttribute("aria-pressed", String(isPaused));
      // data-pause holds the translated label for the opposite state.
      [pause.textContent, pause.dataset.pause] = [pause.dataset.pause, pause.textContent];
      // Reconnect to replay the entries missed while paused.
      if (!isPaused) { disconnect(); connect(); }
    });
  }
  // Browsers limit connections per origin, so background tabs disconnect if only their banner is live.
  if (visible) {
    document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect());
    if (!document.hidden) connect(); else source = { close() {} };
  } else {
    connect();
  }
  addEventListener("pagehide", () => source.close());
})();

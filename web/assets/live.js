// The server shows times in the time zone of the browser.
document.cookie = `hearth-time-zone=${Intl.DateTimeFormat().resolvedOptions().timeZone}; Path=/; Max-Age=31536000; SameSite=Strict`;

// Times such as "2 minutes ago" stay true. They follow the clock of the server, because that of the browser may be wrong.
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

// The values of a chart under the pointer. Each line of data-values has a position in percent, a time, and one value
// for each line of the chart.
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

// The menu of a phone closes with the Escape key, and when the focus leaves it.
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
  // On a low screen, the entry of this page can be below the fold.
  document.querySelector(".side [aria-current]")?.scrollIntoView({ block: "nearest" });
  // On a phone, its tab can be beyond the edge. scrollIntoView would also move the page, and the start of the Tab key.
  for (const link of document.querySelectorAll(":is(.tabs, .parts, .ranges, .views) > [aria-current]")) {
    const [row, place] = [link.parentElement, link.getBoundingClientRect()];
    row.scrollLeft = place.left + place.width / 2 - innerWidth / 2;
  }
})();

// Buttons that copy the text of the element with this ID. Some browsers do not allow it, and do not show them.
for (const button of document.querySelectorAll("[data-copy]")) {
  if (!navigator.clipboard) break;
  button.hidden = false;
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(document.getElementById(button.dataset.copy).textContent);
    button.textContent = button.dataset.copied;
  });
}

// A box in the head of a list ticks all of its rows.
for (const all of document.querySelectorAll("[data-tick-all]")) {
  all.hidden = false;
  all.addEventListener("change", () => {
    for (const box of all.closest("table").querySelectorAll("tbody [type=checkbox]")) box.checked = all.checked;
  });
}

// Live updates: each server-sent event has the new contents of the element whose data-live attribute is its name.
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
      // What somebody has typed stays in this window. It can be sent after the login.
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
    // After 3 seconds without a connection, the page is marked as old.
    source.addEventListener("error", () => {
      staleTimer ??= setTimeout(() => document.body.classList.add("disconnected"), 3000);
    });
  }

  // A new connection sends everything from the beginning.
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

  // Changes only what differs from the new contents. The rest stays the same element, so that clicks, the focus and a
  // selection are not lost. An element with an ID is recognised by it, others by their position.
  function morph(old, next) {
    const kept = new Set(Array.from(next.children, idOf));
    for (const child of [...old.children]) if (idOf(child) && !kept.has(idOf(child))) child.remove();
    let place = old.firstChild;
    for (const wanted of [...next.childNodes]) {
      const id = idOf(wanted);
      const known = id ? [...old.children].find((child) => idOf(child) === id) : place;
      // Nodes without an ID that stand before the known one are left over.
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

  // The property `id` of a form could be one of its fields.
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
    // What the user has unfolded stays so.
    if (old.nodeName === "DETAILS") next.open = old.open;
    for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of next.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    morph(old, next);
  }

  // Appends to a list. Beyond its limit (data-keep), the oldest entries are removed.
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
      // The button's other label is in the page, in the language of the page.
      [pause.textContent, pause.dataset.pause] = [pause.dataset.pause, pause.textContent];
      // A new connection sends what was missed.
      if (!isPaused) { disconnect(); connect(); }
    });
  }
  // Browsers allow few connections to one server, so hidden pages with only a banner close theirs.
  if (visible) {
    document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect());
    if (!document.hidden) connect(); else source = { close() {} };
  } else {
    connect();
  }
  addEventListener("pagehide", () => source.close());
})();

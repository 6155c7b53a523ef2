// Keeps a page current, counts its times, and adds keys. Every page also works without this script.
//
// The server sends the whole page every second. Its elements with `data-live` replace those with the same `id`.
"use strict";

// Without an update for this time, the page counts as stale. A page can take several timeouts of a query.
const SILENCE_MS_MAX = 15000;
const RETRY_MS = 3000;

const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const byId = (id) => document.getElementById(id);
const isStale = () => document.body.classList.contains("stale");

// The time at which each counted element has arrived.
const arrivals = new WeakMap();
let source, timer;

function duration(ms) {
  const s = Math.floor(ms / 1000);
  const pair = (large, unit, small, rest) => Math.floor(large) + unit + (small >= 1 ? `${Math.floor(small)}`.padStart(2, "0") + rest : "");
  if (s < 60) return `${s}s`;
  if (s < 3600) return pair(s / 60, "m", s % 60, "s");
  if (s < 86400) return pair(s / 3600, "h", (s / 60) % 60, "m");
  return pair(s / 86400, "d", (s / 3600) % 24, "h");
}

function count() {
  for (const element of all("[data-since], [data-until]")) {
    if (!arrivals.has(element)) arrivals.set(element, performance.now());
    const passed = performance.now() - arrivals.get(element);
    const { since, until } = element.dataset;
    const left = until - passed;
    let text = left < 60000 ? `${(left / 1000).toFixed(1)}s` : duration(left);
    // A deadline that has passed may have been renewed since the last update.
    if (isStale() || left < 0) text = "unknown";
    if (since !== undefined) text = duration(Number(since) + (isStale() ? 0 : passed));
    if (element.textContent !== text) element.textContent = text;
  }
}

// Whether replacing an element would destroy a selection or an input, or fold a text.
function isInUse(element) {
  const selection = getSelection();
  const isChanged = (input) => (["radio", "checkbox"].includes(input.type) ? input.checked !== input.defaultChecked : input.value !== input.defaultValue);
  return (
    (!selection.isCollapsed && selection.containsNode(element, true)) ||
    element.querySelector(":is(input, select, button, pre):focus, :is(a, button, summary):active, details[open]") !== null ||
    all("input", element).some(isChanged)
  );
}

function update(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  if (!page.getElementById("main")) return;
  const ids = (root) => all("[data-live]", root).map((element) => element.id);
  // A page with other parts, such as an error, is replaced as a whole.
  const parts = ids(page).join() === ids(document).join() ? ids(page) : ["now", "condition", "main"];
  let isHeld = false;
  for (const id of parts) {
    const [old, fresh] = [byId(id), page.getElementById(id)];
    if (old.isEqualNode(fresh)) continue;
    if (isInUse(old)) {
      isHeld = true;
      continue;
    }
    const focused = old.querySelector("a:focus")?.getAttribute("href");
    old.replaceWith(fresh);
    all("a", fresh).find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
  }
  document.title = page.title;
  show(isHeld ? "Partly paused" : "Live");
  count();
}

function show(status) {
  const isLost = status === "Stale";
  if (byId("status").textContent !== status) byId("status").textContent = status;
  document.body.classList.toggle("stale", isLost);
  byId("lost").hidden = !isLost;
  byId("lost").querySelector("span span").textContent = byId("now").textContent;
}

function later(action, ms) {
  clearTimeout(timer);
  timer = setTimeout(action, ms);
}

function disconnect() {
  source?.close();
  clearTimeout(timer);
}

function lose() {
  disconnect();
  show("Stale");
  later(async () => {
    // After the end of the session, the same address shows the form to sign in.
    const response = await fetch(location.href, { method: "HEAD", signal: AbortSignal.timeout(SILENCE_MS_MAX) }).catch(() => null);
    if (response?.status === 401) location.reload();
    else connect();
  }, RETRY_MS);
}

// A hidden tab holds no connection, because a browser opens only six to one server.
function connect() {
  disconnect();
  if (document.hidden) return;
  source = new EventSource(location.href);
  source.onerror = lose;
  source.onmessage = (event) => {
    later(lose, SILENCE_MS_MAX);
    update(event.data);
  };
  later(lose, SILENCE_MS_MAX);
}

if ("updates" in document.body.dataset) {
  document.addEventListener("visibilitychange", () => {
    if (!isStale()) show("As of");
    connect();
  });
  connect();
}

document.addEventListener("keydown", (event) => {
  if (event.target.matches("input, select") || event.ctrlKey || event.metaKey || event.altKey) return;
  const rows = all("main tbody th a, .todo a");
  const step = { j: 1, k: -1 }[event.key];
  const target = event.key === "/" ? document.querySelector("[type=search]") : step && rows[rows.indexOf(event.target) + step];
  if (target) {
    event.preventDefault();
    target.focus();
  }
});

byId("keys").hidden = false;
count();
setInterval(count, 200);

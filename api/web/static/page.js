// Every page works without this module. It adds copy buttons, keyboard shortcuts, line ranges, and search as you type.

const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const one = (selector, root = document) => root.querySelector(selector);

/** The page at this address, or null. */
async function load(address, signal) {
  try {
    const answer = await fetch(address, { headers: { Accept: "text/html" }, signal });
    return new DOMParser().parseFromString(await answer.text(), "text/html");
  } catch {
    return null;
  }
}

// ---- a slow page arrives after its previews, which the stylesheet has already hidden.

all("main > .pending:not(:last-child)").forEach((preview) => preview.remove());

// ---- Back may restore a page from memory, whatever its headers say. A private one stays invisible until the node has confirmed the access.
// If the node does not answer, the page is shown, because it may hold typed text.

const main = one("main");
const CHECK_HIDES_MS = 2000;

async function checkAccess() {
  const show = () => main.removeAttribute("aria-busy");
  const timer = setTimeout(show, CHECK_HIDES_MS);
  const answer = await fetch(location.href, { method: "HEAD", headers: { Accept: "text/html" } }).catch(() => null);
  clearTimeout(timer);
  if ([401, 403, 404].includes(answer?.status)) location.reload();
  else show();
}

if ("private" in main.dataset) {
  addEventListener("pagehide", () => main.setAttribute("aria-busy", "true"));
  addEventListener("pageshow", ({ persisted }) => persisted && checkAccess());
}

// ---- on a narrow screen, the row of tabs scrolls, and begins with the current tab in view.

for (const tab of all(".repository nav [aria-current]")) {
  const row = tab.parentElement;
  row.scrollLeft = tab.getBoundingClientRect().right - row.getBoundingClientRect().right;
}

// ---- copying. Browsers give scripts the clipboard only over TLS or on localhost.

function offerCopying(root = document) {
  if (navigator.clipboard) all("[data-copy]", root).forEach((button) => (button.hidden = false));
}

document.addEventListener("click", async (event) => {
  const button = event.target.closest("[data-copy]");
  if (!button || button.dataset.words) return;
  button.dataset.words = button.textContent;
  button.setAttribute("aria-live", "polite");
  button.textContent = await navigator.clipboard.writeText(button.dataset.copy).then(() => "Copied", () => "Not copied");
  setTimeout(() => {
    button.textContent = button.dataset.words;
    delete button.dataset.words;
  }, 1500);
});

offerCopying();

// ---- keyboard shortcuts. They can be switched off (WCAG 2.1.4).

const keys = one("#keys");
const keysOn = one("#keys-on");
keysOn.checked = localStorage.getItem("keys") !== "off";
keysOn.addEventListener("change", () => localStorage.setItem("keys", keysOn.checked ? "on" : "off"));
one("#show-keys").hidden = false;
one("#show-keys").addEventListener("click", () => keys.showModal());

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") closeMenus();
  if (!keysOn.checked || event.ctrlKey || event.metaKey || event.altKey || one("dialog[open]")) return;
  if (event.target.closest("input, textarea, select")) return;
  const target = all("[data-key]").find((each) => each.dataset.key === event.key);
  if (event.key === "?") keys.showModal();
  else if (event.key === "l" && one(".code")) askForLines();
  else if (!target) return;
  else if (event.key === "y") history.replaceState(null, "", target.pathname + location.search + location.hash);
  else if (target.href) target.click();
  else target.focus();
  event.preventDefault();
});

function closeMenus(except = null) {
  for (const menu of all(".menu[open]").filter((each) => each !== except)) {
    if (menu.contains(document.activeElement)) one("summary", menu).focus();
    menu.open = false;
  }
}

document.addEventListener("click", (event) => closeMenus(event.target.closest(".menu")));

// ---- line ranges: click 12, shift-click 20; or "l", and 12-20.

function range() {
  const [, first, last] = location.hash.match(/^#L(\d+)(?:-L(\d+))?$/) ?? [];
  return first ? [Number(first), Number(last ?? first)] : null;
}

function markLines() {
  const [first, last] = range() ?? [0, 0];
  all(".code > span").forEach((line) => {
    const number = Number(line.id.slice(1));
    line.classList.toggle("marked", number >= first && number <= last);
  });
  keepPlaceInLinks();
  if (range() && one("a#source")) location.replace(one("a#source").href);
}

const signInLinks = all('header a[href$="/-/sign-in"], main a.filled[href$="/-/sign-in"]');

/** The node never sees the fragment, so only this script can pass it on. A rendered file shows lines only as its source. */
function keepPlaceInLinks() {
  for (const link of all("a[data-lines]")) {
    link.hash = link.dataset.key || range() ? location.hash : "";
    if (link.dataset.lines && range()) link.search = link.dataset.lines;
  }
  for (const link of signInLinks.filter((each) => each.pathname !== location.pathname)) {
    const path = location.pathname.slice(link.pathname.length - "/-/sign-in".length);
    link.search = location.hash && new URLSearchParams({ next: path + location.search + location.hash });
  }
}

document.addEventListener("click", (event) => {
  const number = Number(event.target.closest(".code > span > a")?.dataset.n);
  if (!number) return;
  event.preventDefault();
  chooseLines(number, event.shiftKey ? (range()?.[0] ?? number) : number);
});

function chooseLines(...numbers) {
  const [first, last] = [Math.min(...numbers), Math.max(...numbers)];
  history.replaceState(null, "", first === last ? `#L${first}` : `#L${first}-L${last}`);
  markLines();
}

function askForLines() {
  one("#lines").showModal();
  one("#lines input").select();
}

one("#lines").addEventListener("submit", (event) => {
  event.preventDefault();
  one("#lines").close();
  chooseLines(...one("#lines input").value.match(/\d+/g).map(Number));
  one(".marked")?.scrollIntoView();
});

addEventListener("hashchange", markLines);
keepPlaceInLinks();
if (range()) {
  markLines();
  one(".marked")?.scrollIntoView();
}

// ---- search as you type, by file name and one request at a time. Enter searches the contents too.

const find = one("form[data-live]");
if (find) {
  let asked = find.q.value;
  let busy = false;
  find.q.addEventListener("input", async () => {
    if (busy) return;
    busy = true;
    while (asked !== find.q.value) {
      asked = find.q.value;
      const query = `?names=1&q=${encodeURIComponent(asked)}`;
      const found = (await load(query))?.getElementById("found");
      if (!found) continue;
      one("#found").replaceWith(found);
      history.replaceState(null, "", query); // for Back, and for a reload
      all('[data-key="y"], .menu li:not(:last-child) a').forEach((link) => (link.search = query));
    }
    busy = false;
  });
  document.addEventListener("keydown", (event) => {
    const stops = [find.q, ...all("#found a")];
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step || !stops.includes(event.target)) return;
    event.preventDefault();
    stops[stops.indexOf(event.target) + step]?.focus();
  });
}

// ---- in a very long history, each request of an anonymous visitor finds more of a folder's last commits.

async function finishFolder() {
  for (let round = 0; round < 20 && one("p#unfinished"); round++) {
    const page = await load(location.pathname);
    const rows = page ? all(".files tr", page) : [];
    if (!rows.length || one(".last a", page)?.href !== one(".last a")?.href) return;
    all(".files tr").forEach((row, at) => one(".wide:empty", row) && row.replaceWith(rows[at]));
    if (!one("#unfinished", page)) one("#unfinished").remove();
  }
}

finishFolder();

// ---- no page waits for the number of pull requests that wait for the viewer. After a node's start, it takes a moment to be known.

const COUNT_PAUSES_MS = [0, 2000, 5000];

async function showCount() {
  const count = one("#count");
  for (const pause of COUNT_PAUSES_MS) {
    await new Promise((done) => setTimeout(done, pause));
    if (document.hidden) return;
    const answer = await fetch(count.dataset.address).catch(() => null);
    const known = answer?.ok ? await answer.json().catch(() => null) : null;
    one("strong", count).textContent = known?.count > known?.most ? `${known.most}+` : known?.count;
    count.hidden = !known?.count;
    const isRefused = answer?.status >= 400 && answer.status < 500;
    if (isRefused || Number.isInteger(known?.count)) return;
  }
}

if (one("#count")) {
  showCount();
  document.addEventListener("visibilitychange", showCount);
}

// ---- a list of pull requests appears before git has computed their merges. Each request computes more of them.

async function checkPulls() {
  for (let round = 0; round < 10 && one("#unchecked"); round++) {
    const page = await load(one("#unchecked a").href);
    if (!page || !one(".pulls", page)) return;
    const checked = new Map(all("[data-checked]", page).map((each) => [each.dataset.checked, each]));
    all("[data-checked]").forEach((each) => each.replaceWith(checked.get(each.dataset.checked) ?? each));
    if (!one("#unchecked", page)) one("#unchecked").remove();
  }
}

checkPulls();

// ---- a double click submits a form only once, because only the first response contains a new token.

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.method !== "post") return;
  if (event.timeStamp - form.dataset.sentAt < 2000) event.preventDefault();
  else form.dataset.sentAt = event.timeStamp;
});

// ---- the cluster page refreshes itself, except while it has a text selection or the keyboard focus. It then says so.

async function refresh() {
  const page = await load(location.pathname, AbortSignal.timeout(5000));
  const [sentence, now] = [one("#sentence"), one("#now")];
  const fresh = page?.getElementById("now");
  const said = page?.getElementById("sentence") ?? one("#no-answer").content.cloneNode(true);
  if (said.textContent !== sentence.textContent) sentence.replaceChildren(...said.childNodes); // screen readers announce only this
  if (!fresh) return;
  const selection = getSelection();
  const isInUse = one(":focus-visible, :active", now) || (!selection.isCollapsed && selection.containsNode(now, true));
  offerCopying(fresh);
  const isOld = !fresh.isEqualNode(now);
  one("#paused")?.toggleAttribute("hidden", !(isOld && isInUse));
  if (isOld && !isInUse) now.replaceWith(fresh);
}

async function keepRefreshing() {
  for (;;) {
    await new Promise((done) => setTimeout(done, 1000 * one("#now").dataset.pause));
    if (document.hidden) await new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }));
    await refresh();
  }
}

if (one("#now")) keepRefreshing();

// ---- gitquorum open: the operator's secret is in the URL fragment, so it never reaches a log.

const signIn = one("#sign-in");
if (signIn && location.hash.startsWith("#gqo_")) {
  signIn.token.value = decodeURIComponent(location.hash.slice(1));
  history.replaceState(null, "", location.pathname + location.search);
  signIn.submit();
}

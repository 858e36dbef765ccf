// A diff can be read without this module. It expands lines and marks files without leaving the page, loads the rest of a large diff,
// filters as one types, and adds keys. The node renders every line (node/service/workers/html/diffs).
//
// The event "rows" follows every addition of lines. The event "reveal" asks a file to show one of its lines.

const diff = document.querySelector("#diff");
const all = (selector, root = diff) => (root ? [...root.querySelectorAll(selector)] : []);
const one = (selector, root = diff) => root?.querySelector(selector);
const files = all(".change");
const numberOf = (file) => Number(file.id.slice("file-".length));
const foldOf = (file) => one(":scope > details", file);
const entries = new Map(all(".tree a").map((link) => [document.getElementById(link.hash.slice(1)), link]));

function on(type, selector, handle) {
  diff?.addEventListener(type, (event) => {
    const target = event.target.closest(selector);
    if (target) handle(target, event);
  });
}

/** Tells of a failure, until something succeeds. */
function report(text = "") {
  const notice = one("#diff-notice");
  if (text || notice.textContent) notice.textContent = text && `! ${text}`;
}

/** Returns the HTML at this address, or null. */
async function fetched(address) {
  try {
    const answer = await fetch(address, { headers: { Accept: "text/html" } });
    return answer.ok ? await answer.text() : null;
  } catch {
    return null;
  }
}

function setQuery(name, value) {
  const address = new URL(location.href);
  address.searchParams.delete("expand");
  if (value) address.searchParams.set(name, value);
  else address.searchParams.delete(name);
  history.replaceState(null, "", address);
}

// ---- a browser lays out only the lines near the window, and needs an estimate of the others' height.

const readsHeights = CSS.supports("order", "attr(data-height type(<integer>))");

function estimateHeights(root) {
  if (readsHeights) return;
  for (const block of root ? [root, ...all("[data-height]", root)] : []) block.style.setProperty("--height", block.dataset.height ?? "");
}

estimateHeights(diff);

function addedRows(file) {
  estimateHeights(file);
  report();
  file.dispatchEvent(new CustomEvent("rows", { bubbles: true }));
}

// ---- expanding. A gap's attribute has its first old line, its first new line, and its length.

const CONTEXT_LINES = 3;
const GAPS_MAX = 200;
const SPANS_MAX = 100;
const gapOf = (gap) => gap.dataset.gap.split(".").map(Number);
const spanOf = (button) => button.value.split(/[.-]/).slice(1).map(Number);
const expanded = (one("#diff-view [name=expanded]", document)?.value ?? "").split("_").filter(Boolean);
const turns = new Map();
let ahead = {};

/** Returns the gaps that have some of these lines, and the promise of what replaces them. */
function requestLines(file, first, last) {
  const overlaps = ([, start, length]) => start <= last && first < start + length;
  const gaps = all(".gap", file).filter((gap) => overlaps(gapOf(gap))).slice(0, GAPS_MAX);
  if (!gaps.length) return { gaps };
  const query = new URLSearchParams({
    file: numberOf(file),
    expand: `${numberOf(file)}.${first}-${last}`,
    gaps: gaps.map((gap) => gap.dataset.gap).join("_"),
    layout: one(".split", file) ? "split" : "unified",
    comments: one("[name=at]", file) ? 1 : 0,
  });
  const address = `${one(".whole", file).dataset.lines}?${query}`;
  if (ahead.address !== address) ahead = { address, html: fetched(address) };
  return { gaps, html: ahead.html };
}

/** The expansions of a file take turns, because each changes its gaps. */
function expand(file, first, last) {
  const turn = (turns.get(file) ?? Promise.resolve()).then(async () => {
    const { gaps, html } = requestLines(file, first, last);
    if (!gaps.length) return;
    const answer = Object.assign(document.createElement("template"), { innerHTML: (await html) ?? "" });
    const blocks = answer.content.children;
    ahead = {};
    if (blocks.length !== gaps.length) return report("The lines could not be loaded. Try again.");
    gaps.forEach((gap, at) => replaceGap(gap, blocks[at]));
    one(".whole", file).hidden = !one(".gap", file);
    expanded.push(`${numberOf(file)}.${first}-${last}`);
    setQuery("expanded", expanded.slice(-SPANS_MAX).join("_"));
    addedRows(file);
  });
  turns.set(file, turn);
  return turn;
}

function replaceGap(gap, block) {
  const heading = one(".heading", gap);
  if (heading && block.lastElementChild?.matches(".gap")) block.lastElementChild.lastChild.before(" ", heading);
  const lines = gap.parentElement;
  lines.dataset.height = Number(lines.dataset.height) + all("[data-n]", block).length;
  gap.replaceWith(...block.childNodes);
}

// The lines are usually there by the time of the click.
for (const type of ["pointerover", "focusin"]) {
  on(type, ".gap .up, .gap .down", (button) => requestLines(button.closest(".change"), ...spanOf(button)));
}

on("click", "[name=expand]", async (button, event) => {
  event.preventDefault();
  const file = button.closest(".change");
  const lines = button.closest("pre");
  const [first, last] = spanOf(button);
  foldOf(file).open = true;
  await expand(file, first, last);
  if (button.checkVisibility() || document.activeElement !== document.body && document.activeElement !== button) return;
  // The focus stays near, so that Enter expands further.
  const adjoins = ([, start, length]) => start === last + 1 || start + length === first;
  const rest = all(".gap", file).find((gap) => adjoins(gapOf(gap)));
  const next = one(`.${button.classList[0]}`, rest ?? null) ?? one(".all", rest ?? null);
  (next ?? lines ?? one("summary", file)).focus({ preventScroll: true });
});

on("reveal", ".change", (file, { detail: { side, line } }) => {
  if (isDeferred(file)) return load(file);
  for (const [old, start, length] of one(".whole", file) ? all(".gap", file).map(gapOf) : []) {
    const at = side === "LEFT" ? line - old + start : line;
    if (start <= at && at < start + length) expand(file, Math.max(1, at - CONTEXT_LINES), at + CONTEXT_LINES);
  }
});

// ---- a large diff arrives in batches. All are loaded, up to a limit, so that the browser's search finds their lines.

const EAGER_LINES_MAX = 30_000;
const isDeferred = (file) => Boolean(one(".deferred", file));
let loading = Promise.resolve();
let loadedLines = 0;

/** Loads the batch that begins with this file. The promise says whether the file has its lines. */
function load(file) {
  loading = loading.then(async () => {
    const link = one(".deferred > *", file);
    if (!link) return true;
    file.setAttribute("aria-busy", "true");
    const address = new URL(link.href ?? link.formAction);
    address.searchParams.set("bare", 1);
    const html = await fetched(address);
    file.removeAttribute("aria-busy");
    const batch = html && new DOMParser().parseFromString(html, "text/html").querySelector("#diff");
    if (batch?.dataset.diff === diff.dataset.diff) all(".change", batch).forEach(adopt);
    showUnshown();
    if (isDeferred(file)) report("Some files could not be loaded. Reload the page.");
    return !isDeferred(file);
  });
  return loading;
}

function adopt(loaded) {
  const file = document.getElementById(loaded.id);
  if (!file || !isDeferred(file) || isDeferred(loaded)) return;
  const focused = document.activeElement;
  // What somebody has typed into stays, in the place of its new copy.
  const isInUse = (each) => each.contains(focused) || all("textarea", each).some((text) => text.value);
  const kept = all(":scope > details > :is(.thread, .draft)", file).filter((each) => each.matches(".draft") || isInUse(each));
  foldOf(file).replaceChildren(...foldOf(loaded).childNodes);
  for (const each of kept) {
    const copy = each.id && document.getElementById(each.id);
    if (copy) copy.replaceWith(each);
    else foldOf(file).append(each);
  }
  one(".tools", file).prepend(...all(".whole", loaded));
  if (file.contains(focused)) focused.focus({ preventScroll: true });
  else if (!focused.isConnected) one("summary", file).focus({ preventScroll: true });
  file.dataset.height = loaded.dataset.height;
  loadedLines += Number(file.dataset.height);
  addedRows(file);
}

async function loadTheRest() {
  for (const file of files) {
    if (loadedLines > EAGER_LINES_MAX) return;
    if (isDeferred(file) && foldOf(file).open && !(await load(file))) return;
  }
}

// A link in a collapsed or hidden file never intersects.
const nearness = new IntersectionObserver(
  (changes) => changes.filter((each) => each.isIntersecting).slice(0, 1).forEach(({ target }) => loadNear(target)),
  { rootMargin: "100% 0px" },
);

async function loadNear(link) {
  const file = link.closest(".change");
  if (file && foldOf(file).open && (await load(file))) watchDeferred();
}

function watchDeferred() {
  nearness.disconnect();
  for (const link of all("details[open] > .deferred")) nearness.observe(link);
}

diff?.addEventListener("toggle", ({ target }) => target.open && one(":scope > .deferred", target) && nearness.observe(one(".deferred", target)), true);

on("click", ".deferred > *", (link, event) => {
  event.preventDefault();
  load(link.closest(".change"));
});

/** Says before the verdict how many files the page lacks. */
function showUnshown() {
  const notice = one("#unshown", document);
  if (!notice) return;
  const count = files.filter((file) => file.hidden || isDeferred(file)).length;
  one("span", notice).textContent = count.toLocaleString("en");
  notice.hidden = !count;
}

// ---- the current file is the one below the bar. At the end of the page, the last files cannot get there.

const barHeight = () => parseFloat(getComputedStyle(files[0]).scrollMarginTop);
const isInWindow = (element) => element.getBoundingClientRect().top >= 0 && element.getBoundingClientRect().top < innerHeight;
const visibleFiles = () => files.filter((file) => !file.hidden);
let visited = null;

function currentFile() {
  if (visited && !visited.hidden && isInWindow(visited)) return visited;
  const candidates = visibleFiles();
  const top = barHeight() + 8;
  let [low, high] = [0, candidates.length - 1];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (candidates[middle].getBoundingClientRect().bottom > top) high = middle;
    else low = middle + 1;
  }
  return candidates[low];
}

function showCurrent() {
  const link = entries.get(currentFile());
  if (!link || link.ariaCurrent) return;
  one(".tree [aria-current]")?.removeAttribute("aria-current");
  link.ariaCurrent = "true";
  const list = one(".tree nav > ul");
  const [outer, inner] = [list, link].map((each) => each.getBoundingClientRect());
  if (inner.height && (inner.top < outer.top || inner.bottom > outer.bottom)) list.scrollTop += inner.top - outer.top - outer.height / 2;
}

function visit(file) {
  if (!file) return;
  visited = file;
  file.scrollIntoView();
  one("summary", file).focus({ preventScroll: true });
  showCurrent();
}

on("click", ".tree a", (link) => {
  visited = document.getElementById(link.hash.slice(1));
  foldOf(visited).open = true;
  requestAnimationFrame(showCurrent);
});

// A file that is collapsed from its middle would leave the reader far below it.
on("click", ".change > details > summary", (summary) => keepInView(summary.closest(".change")));

function keepInView(file) {
  if (file.getBoundingClientRect().top < barHeight()) file.scrollIntoView();
}

on("click", ".move", async (link, event) => {
  event.preventDefault();
  const file = document.getElementById(`file-${link.hash.match(/\d+/)}`);
  if (!(await load(file))) return;
  file.hidden = false;
  foldOf(file).open = true;
  location.hash = link.hash;
});

on("click", ".layouts a", (link) => {
  if (files.length && diff.getBoundingClientRect().top < 0) link.hash = currentFile()?.id ?? "";
});

// ---- the tree, and its filter

const filter = one("[name=filter]");

function showFiltered() {
  const text = filter.value.trim().toLowerCase();
  for (const [file, link] of entries) file.hidden = link.parentElement.hidden = !link.title.toLowerCase().includes(text);
  one("#no-files").hidden = visibleFiles().length > 0;
  setQuery("filter", filter.value.trim());
  showUnshown();
  showCurrent();
}

if (filter) {
  filter.hidden = false;
  filter.addEventListener("input", () => {
    showFiltered();
    if (diff.getBoundingClientRect().top < 0) diff.scrollIntoView();
  });
  filter.form.addEventListener("submit", (event) => {
    event.preventDefault();
    visit(visibleFiles()[0]);
  });
  if (matchMedia("(max-width: 1000px)").matches && !filter.value) one(".tree").open = false;
}

function showComments(file) {
  const link = entries.get(file);
  const remarks = all(":scope > details > :is(.thread, .draft)", file);
  if (!link) return;
  one("b", link)?.remove();
  if (!remarks.length) return;
  const mark = Object.assign(document.createElement("b"), { textContent: remarks.length });
  mark.title = `${remarks.length} comment${remarks.length === 1 ? "" : "s"}`;
  mark.classList.toggle("unresolved", remarks.some((each) => !one(":scope > summary .good", each)));
  link.append(mark);
}

on("remarks", ".change", showComments);

// ---- a thread about several lines shows them while it has the pointer or the focus.

let ranged = [];
let shownThread = null;

function showRange({ target }) {
  const thread = target.closest(".thread[data-range]");
  if (thread === shownThread) return;
  shownThread = thread;
  for (const line of ranged) line.classList.toggle("chosen", "writing" in line.dataset);
  const [side, first, last] = thread?.dataset.range.split(" ") ?? [];
  const numberIn = (line) => Number(side === "LEFT" ? line.dataset.o : line.dataset.n);
  const lines = all("pre[data-path] [id]", thread?.closest(".change") ?? null);
  ranged = lines.filter((line) => numberIn(line) >= first && numberIn(line) <= last);
  for (const line of ranged) line.classList.add("chosen");
}

for (const type of ["pointermove", "focusin"]) diff?.addEventListener(type, showRange);

// ---- images

function showSize(image) {
  if (!image.matches(".pictures img") || !image.naturalWidth) return;
  image.previousElementSibling.dataset.size = `, ${image.naturalWidth} × ${image.naturalHeight}`;
}

diff?.addEventListener("load", ({ target }) => showSize(target), true);
all(".pictures img").forEach(showSize);

// ---- marks. Those that are made while one is being saved are sent together.

const review = diff?.closest("form");
const unsaved = new Map();

function showMark(button, isViewed) {
  const file = button.closest(".change");
  button.ariaPressed = isViewed;
  one(".outdated", file)?.remove();
  entries.get(file)?.classList.toggle("viewed", isViewed);
  const count = all(".mark[aria-pressed=true]").length;
  for (const progress of all(".progress")) {
    one("progress", progress).value = count;
    one("b", progress).textContent = count.toLocaleString("en");
  }
}

function toggleMark(button) {
  const file = button.closest(".change");
  const isViewed = button.ariaPressed !== "true";
  showMark(button, isViewed);
  keepInView(file);
  foldOf(file).open = !isViewed;
  unsaved.set(button, isViewed);
  if (!diff.dataset.saving) saveMarks();
}

async function saveMarks() {
  diff.dataset.saving = true;
  while (unsaved.size) {
    const marks = [...unsaved];
    const keys = (state) => marks.filter(([, isViewed]) => isViewed === state).map(([button]) => button.value).join(" ");
    const body = new URLSearchParams({ do: "marks", viewed: keys(true), unviewed: keys(false) });
    for (const name of ["repository", "viewer", "fork", "head"]) body.set(name, review.elements[name].value);
    unsaved.clear();
    const answer = await fetch(location.pathname, { method: "POST", headers: { Accept: "text/html" }, body, keepalive: true }).catch(() => null);
    const isSaved = answer?.status === 204;
    report(isSaved ? "" : "The mark could not be saved. Try again, or reload the page.");
    for (const [button, isViewed] of isSaved ? [] : marks) if (!unsaved.has(button)) showMark(button, !isViewed);
  }
  delete diff.dataset.saving;
}

addEventListener("pagehide", () => unsaved.size && saveMarks());

on("click", ".mark", (button, event) => {
  event.preventDefault();
  toggleMark(button);
});

// ---- side by side, a selection stays on the side where it has begun.

on("pointerdown", ".split .run > *", (line) => {
  const side = line.matches("del, .twin, .del") ? "old" : "new";
  const file = line.closest(".change");
  if (file.dataset.selects !== side) getSelection().removeAllRanges();
  file.dataset.selects = side;
});

// ---- keys. page.js has the others, and the switch that turns all off.

function stepFile(step) {
  const candidates = visibleFiles();
  const file = currentFile();
  const top = file?.getBoundingClientRect().top;
  const isReached = file === visited || top <= barHeight() + 8;
  const isPassed = top < barHeight() - 8;
  visit((step > 0 ? !isReached : isPassed) ? file : candidates[candidates.indexOf(file) + step]);
}

function stepComment(step) {
  const remarks = all(".thread, .draft", review ?? diff).filter((each) => !each.closest("[hidden]"));
  const focused = document.activeElement.closest(".thread, .draft");
  const topOf = (each) => (each.closest(".change:has(> details:not([open]))") ?? each).getBoundingClientRect().top;
  let next = step > 0 ? remarks.find((each) => topOf(each) >= barHeight()) : remarks.findLast((each) => topOf(each) < barHeight());
  if (focused && isInWindow(focused)) next = remarks[remarks.indexOf(focused) + step];
  if (!next) return;
  const file = next.closest(".change");
  if (file) foldOf(file).open = true;
  if (next.matches(".draft")) next.tabIndex = -1;
  next.scrollIntoView();
  (one(":scope > summary", next) ?? next).focus({ preventScroll: true });
}

function markAndGoOn() {
  const file = currentFile();
  const button = one(".mark", file ?? null);
  if (!button) return;
  const later = visibleFiles().filter((each) => numberOf(each) > numberOf(file));
  toggleMark(button);
  if (button.ariaPressed === "true") visit(later.find((each) => one(".mark[aria-pressed=false]", each)) ?? file);
}

function findFile() {
  one(".tree").open = true;
  filter.focus();
  filter.select();
}

const KEYS = {
  j: [() => stepFile(1), "next file"],
  k: [() => stepFile(-1), "previous file"],
  ...(filter && { f: [findFile, "filter the files"] }),
  ...(review && { n: [() => stepComment(1), "next comment"], p: [() => stepComment(-1), "previous comment"] }),
  ...(one(".mark") && { v: [markAndGoOn, "mark the file as viewed, and go on"] }),
  ...(one(".steps") && { "]": [() => one("[data-rel=next]")?.click(), "next commit"], "[": [() => one("[data-rel=prev]")?.click(), "previous commit"] }),
  ...(one("#finish") && { r: [() => one("#finish").click(), "finish your review"] }),
};

if (files.length) {
  for (const [key, [, words]] of Object.entries(KEYS)) {
    const term = document.createElement("dt");
    term.append(Object.assign(document.createElement("kbd"), { textContent: key }));
    one("#keys dt:last-of-type", document).before(term, Object.assign(document.createElement("dd"), { textContent: words }));
  }

  document.addEventListener("keydown", (event) => {
    // Many keyboards need AltGr or Option for a bracket.
    const isCombined = event.metaKey || (/\w/.test(event.key) && (event.ctrlKey || event.altKey)) || (event.ctrlKey && !event.altKey);
    if (!Object.hasOwn(KEYS, event.key) || isCombined || event.target.closest("input, textarea, select")) return;
    if (!one("#keys-on", document).checked || one("dialog[open]", document)) return;
    event.preventDefault();
    KEYS[event.key][0]();
  });

  addEventListener("scroll", showCurrent, { passive: true });
  requestAnimationFrame(() => {
    showCurrent();
    watchDeferred();
  });
  // The first batch is painted before the others take any time.
  addEventListener("load", () => setTimeout(loadTheRest, 100));
}

// The forms of pull requests work without this module. It shows previews in place, completes names, and lets a comment cover several lines.

const { links } = document.querySelector("script[data-links]").dataset;
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const make = (tag, properties) => Object.assign(document.createElement(tag), properties);
const announce = (field) => field.dispatchEvent(new Event("input", { bubbles: true }));

/** The field with the first line of a draft. Its name is explained in drafts.py. */
const startOf = (text) => text.closest(".draft")?.querySelector(".start input");

/** Replaces a part of a field's text, if possible so that it can be undone. */
function replace(field, start, end, text) {
  field.focus();
  field.setSelectionRange(start, end);
  if (document.execCommand("insertText", false, text)) return;
  field.setRangeText(text, start, end, "end");
  announce(field);
}

// ---- previews. An open one follows the text.

const PREVIEW_PAUSE_MS = 400;
const previews = new WeakMap();

async function loadPreview(text, signal) {
  const start = startOf(text);
  const body = new URLSearchParams({ preview: text.name, [text.name]: text.value });
  if (start?.name) body.set(start.name, start.value);
  const answer = await fetch(text.form.action, { method: "POST", body, headers: { Accept: "text/html" }, signal });
  const page = new DOMParser().parseFromString(await answer.text(), "text/html");
  return page.querySelector("#preview")?.childNodes ?? [failure(page.querySelector("#why")?.textContent)];
}

const failure = (why) => make("p", { className: "bad", textContent: why?.trim() || "✗ The preview has failed. Your text is unchanged." });

async function updatePreview(text) {
  const preview = previews.get(text);
  if (!preview) return;
  preview.loading?.abort();
  const { signal } = (preview.loading = new AbortController());
  const nodes = await loadPreview(text, signal).catch(() => [failure()]);
  if (!signal.aborted) preview.box.replaceChildren(...nodes);
}

function togglePreview(button) {
  const text = button.form.elements.namedItem(button.value);
  button.setAttribute("aria-expanded", !previews.has(text));
  previews.get(text)?.box.remove();
  if (previews.delete(text)) return;
  const box = make("div", { className: "preview comment" });
  box.append(make("p", { className: "quiet", textContent: "Loading the preview…" }));
  // A link in the preview must not leave the page with the text.
  box.addEventListener("click", ({ target }) => target.closest("a")?.setAttribute("target", "_blank"));
  text.after(box);
  previews.set(text, { box });
  updatePreview(text);
}

document.addEventListener("input", ({ target }) => {
  const text = target.closest(".draft")?.querySelector("textarea") ?? target;
  const preview = previews.get(text);
  if (!preview) return;
  clearTimeout(preview.timer);
  preview.timer = setTimeout(updatePreview, PREVIEW_PAUSE_MS, text);
});

// ---- suggestions

async function suggest(button) {
  const text = button.form.elements.namedItem(button.value);
  const start = startOf(text);
  const query = new URLSearchParams({ suggest: text.name, [start.name]: start.value });
  const { block, refusal } = await fetch(`${links}/pull/quote?${query}`).then((answer) => answer.json()).catch(() => ({}));
  text.parentElement.querySelector(":scope > .bad")?.remove();
  if (!block) return text.after(Object.assign(failure(`✗ Not done: ${refusal ?? "the node has not answered"}.`), { role: "alert" }));
  const end = text.value.length;
  const gap = /[^\n]$/.test(text.value) ? "\n" : "";
  replace(text, end, end, gap + block);
  const caret = end + gap.length + block.trimEnd().lastIndexOf("\n");
  text.setSelectionRange(caret, caret);
}

function countSelected() {
  const count = all(".applying :checked").length;
  const words = count === 1 ? "Apply 1 selected suggestion" : `Apply ${count} suggestions in one commit`;
  for (const button of all(".batch-only")) button.textContent = words;
}

document.addEventListener("change", ({ target }) => target.closest(".applying") && countSelected());
addEventListener("pageshow", countSelected);

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[name=preview], button[name=suggest]");
  if (!button) return;
  event.preventDefault();
  (button.name === "preview" ? togglePreview : suggest)(button);
});

// ---- ranges: drag over the numbers of lines, or click one and shift-click another. The draft is below the last line.

function placeOf(button) {
  const [, file, side, line] = button.value.match(/(\d+)([LR])(\d+)/);
  return { button, file, side, line: Number(line) };
}

const placesIn = (element) => all("[name=at]", element.closest(".change") ?? document.createElement("p")).map(placeOf);

/** A comment is on one side. If the ends differ, it takes the new lines between them. */
function rangeBetween(one, other) {
  const places = placesIn(one);
  const [from, to] = [one, other].map((button) => places.findIndex((each) => each.button === button)).sort((a, b) => a - b);
  if (from < 0) return [];
  const side = places[from].side === places[to].side ? places[from].side : "R";
  return places.slice(from, to + 1).filter((each) => each.side === side);
}

function highlight(places) {
  for (const row of all("[data-writing]")) {
    row.classList.remove("chosen");
    delete row.dataset.writing;
  }
  for (const { button } of places) {
    button.parentElement.classList.add("chosen");
    button.parentElement.dataset.writing = "";
  }
}

function highlightDraft(element) {
  const text = element.closest?.(".draft")?.querySelector("textarea");
  const [, , , side, line] = text?.name.split(":") ?? [];
  if (!side) return highlight([]);
  const first = Number(startOf(text)?.value || line);
  highlight(placesIn(text).filter((each) => each.side === side[0] && each.line >= first && each.line <= Number(line)));
}

/** The line whose draft was opened last, and that draft's field. */
let opened;
/** The first line of the range whose last line is being clicked. */
let firstLine;

function chooseRange(one, other, carried) {
  const range = rangeBetween(one, other);
  if (!range.length) return;
  firstLine = range[0].line;
  range.at(-1).button.click();
  firstLine = undefined;
  const { text } = opened;
  opened.button = one;
  if (!carried?.isConnected || carried === text || (carried.value && text.value)) return;
  text.value ||= carried.value;
  carried.value = "";
  carried.closest(".draft").querySelector("[name=discard]").click();
  text.focus();
  announce(text);
}

let drag;

document.addEventListener("pointerdown", (event) => {
  const button = event.target.closest("[name=at]");
  drag = button && event.pointerType === "mouse" && !event.button ? { from: button, to: button } : undefined;
});

document.addEventListener("pointermove", ({ clientX, clientY }) => {
  if (!drag) return;
  const button = document.elementFromPoint(clientX, clientY)?.closest(":has(> [name=at])")?.querySelector("[name=at]");
  if (!button || button === drag.to || placeOf(button).file !== placeOf(drag.from).file) return;
  drag.to = button;
  highlight(rangeBetween(drag.from, drag.to));
});

let hasDragged = false;

document.addEventListener("pointerup", () => {
  const { from, to } = drag ?? {};
  drag = undefined;
  if (from === to) return;
  chooseRange(from, to);
  // A browser may also take the end of the drag for a click.
  hasDragged = true;
  setTimeout(() => (hasDragged = false));
});

// This runs before review.js opens a draft.
document.addEventListener("click", (event) => {
  const button = event.target.closest("[name=at]");
  const isExtension = button && event.shiftKey && opened?.text.isConnected && placeOf(opened.button).file === placeOf(button).file;
  if (!button || !(hasDragged || isExtension)) return;
  event.preventDefault();
  event.stopPropagation();
  // A button ignores click() while its own click is being handled.
  if (isExtension) setTimeout(chooseRange, 0, opened.button, button, opened.text);
}, { capture: true });

// This runs afterwards, when the draft has the focus.
document.addEventListener("click", ({ target }) => {
  const button = target.closest("[name=at]");
  const text = document.activeElement;
  if (!button || !startOf(text)) return;
  opened = { button, text };
  if (firstLine === undefined && text.value) return;
  startOf(text).value = firstLine < placeOf(button).line ? firstLine : "";
  announce(startOf(text));
});

document.addEventListener("placed", ({ target: draft }) => {
  const { name } = draft.querySelector("textarea");
  const [, , , side, line] = name.split(":");
  Object.assign(draft.querySelector(".start input"), { name: name.replace("body:", "start:"), max: line, placeholder: line });
  draft.querySelector("[name=suggest]").hidden = side === "LEFT";
});

/** Names each draft's range in its heading. */
function nameRanges(root = document) {
  for (const start of all(".draft .start input", root)) {
    const where = start.closest(".draft").querySelector(".where");
    const lines = start.value && Number(start.value) < Number(start.max) ? `lines ${start.value} to ${start.max}` : `line ${start.max}`;
    where.textContent = where.textContent.replace(/lines? \d+( to \d+)?(?=( of \w+)?$)/, lines);
  }
}

document.addEventListener("input", ({ target }) => target.closest(".start") && nameRanges());
document.addEventListener("drafts", () => nameRanges(), { capture: true });
document.addEventListener("rows", ({ target }) => nameRanges(target));

for (const kind of ["focusin", "input"]) document.addEventListener(kind, ({ target }) => drag || highlightDraft(target));

// ---- names, after an @ in a text, and in a list of reviewers

const NAMES_PAUSE_MS = 80;
const [, pull] = location.pathname.slice(links.length).match(/^\/pull\/(\d+)/) ?? [];
const list = make("ul", { id: "names", className: "completions", role: "listbox", ariaLabel: "Names", popover: "manual" });
document.querySelector("main").append(list);

/** The field that the list belongs to, and the part of its text that a name replaces. */
let completing;

function typedIn(field) {
  const isList = field.matches("input[name=reviewers]");
  if (!isList && !field.matches("textarea[data-markdown]")) return undefined;
  const before = field.value.slice(Math.max(0, field.selectionStart - 70), field.selectionStart);
  const [, typed] = before.match(isList ? /(?:^|[\s,])@?([\w.-]*)$/ : /(?:^|[^\w@/.`])@([\w.-]*)$/) ?? [];
  if (typed === undefined) return undefined;
  const [rest] = field.value.slice(field.selectionStart).match(/^[\w-]* ?/);
  return { field, typed, isList, start: field.selectionStart - typed.length, end: field.selectionStart + rest.length };
}

function closeNames() {
  for (const name of ["aria-activedescendant", "aria-controls"]) completing?.field.removeAttribute(name);
  completing = undefined;
  list.togglePopover(false);
}

async function offerNames(field) {
  closeNames();
  const asked = (completing = typedIn(field));
  if (!asked) return;
  await new Promise((done) => setTimeout(done, NAMES_PAUSE_MS));
  if (completing !== asked) return;
  const query = new URLSearchParams({ q: asked.typed, pull: pull ?? "", reviewers: asked.isList ? "1" : "" });
  const found = await fetch(`${links}/pull/names?${query}`).then((answer) => (answer.ok ? answer.json() : [])).catch(() => []);
  if (completing !== asked) return;
  const taken = asked.isList ? field.value.split(/[\s,@]+/) : [asked.typed];
  // A complete name needs no list, which would keep Enter from sending the form.
  const names = found.includes(asked.typed) && found.length === 1 ? [] : found.filter((name) => name === asked.typed || !taken.includes(name));
  if (!names.length) return closeNames();
  list.replaceChildren(...names.map((name, at) => make("li", { id: `name-${at}`, role: "option", textContent: name })));
  list.togglePopover(true);
  placeList();
  field.setAttribute("aria-autocomplete", "list");
  field.setAttribute("aria-controls", list.id);
  // Between two reviewers, Enter sends the form, unless an arrow key has chosen a name.
  if (asked.typed || !asked.isList) activate(list.firstChild);
}

/** A hidden copy of the field shows where the name begins. */
function placeList() {
  const { field, start } = completing;
  const style = getComputedStyle(field);
  const box = field.getBoundingClientRect();
  const copy = make("div", { className: "measuring", textContent: field.value.slice(0, start) });
  const mark = copy.appendChild(make("span", { textContent: "@" }));
  Object.assign(copy.style, { font: style.font, padding: style.padding, width: `${field.clientWidth}px` });
  list.after(copy);
  const line = Math.min(box.top + mark.offsetTop - field.scrollTop, box.bottom - mark.offsetHeight);
  const below = completing.isList ? box.bottom + 2 : line + mark.offsetHeight + 4;
  const left = completing.isList ? box.left : box.left + mark.offsetLeft - 16;
  copy.remove();
  list.style.left = `${Math.max(0, Math.min(left, innerWidth - list.offsetWidth - 16))}px`;
  list.style.top = `${below + list.offsetHeight < innerHeight ? below : line - list.offsetHeight - 4}px`;
}

function activate(option) {
  for (const each of list.children) each.ariaSelected = each === option;
  completing.field.setAttribute("aria-activedescendant", option.id);
}

function accept(option) {
  const { field, start, end } = completing;
  replace(field, start, end, `${option.textContent} `);
  closeNames();
}

const isOffering = () => list.matches(":popover-open");

document.addEventListener("input", (event) => event.isTrusted && offerNames(event.target));
document.addEventListener("click", ({ target }) => (target.matches("input[name=reviewers]") ? offerNames(target) : closeNames()));
document.addEventListener("focusout", closeNames);
for (const kind of ["scroll", "resize"]) addEventListener(kind, () => isOffering() && placeList(), { capture: true, passive: true });

list.addEventListener("mousedown", (event) => event.preventDefault()); // the field keeps the focus
list.addEventListener("click", ({ target }) => target.matches("li") && accept(target));

document.addEventListener("keydown", (event) => {
  if (!isOffering() || event.isComposing) return;
  const options = [...list.children];
  const at = options.findIndex((each) => each.ariaSelected === "true");
  const accepts = at >= 0 && !event.shiftKey && ["Enter", "Tab"].includes(event.key);
  if (event.key === "ArrowDown") activate(options[(at + 1) % options.length]);
  else if (event.key === "ArrowUp") activate(options.at(Math.max(at, 0) - 1));
  else if (event.key === "Escape") closeNames();
  else if (accepts) accept(options[at]);
  else return /^(Arrow|Home|End)/.test(event.key) && closeNames();
  event.preventDefault();
  event.stopPropagation();
}, { capture: true });

// The Files tab works without this module. It opens and discards comments without asking the node, shows the verdict's form
// wherever the reader is, and moves between lines with the arrow keys.

const form = document.querySelector("form.review");
const all = (selector, root = form) => [...root.querySelectorAll(selector)];
const field = (name) => form.elements.namedItem(name);
const prefix = `body:${form.querySelector("#diff").dataset.diff}:`;
const fileAt = (path) => form.querySelector(`.change[data-file="${CSS.escape(path)}"]`);
const tell = (element, type, detail) => element?.dispatchEvent(new CustomEvent(type, { bubbles: true, detail }));

// ---- drafts. The names of their fields are explained in drafts.py.

/** Adds a draft below its line, or above the verdict if this page lacks that line. Returns its field. */
function addDraft(name) {
  const [, , head, side, line, path] = name.split(":");
  const draft = document.querySelector("#new-draft").content.firstElementChild.cloneNode(true);
  const earlier = name.startsWith(prefix) ? "" : ` of ${head.slice(0, 7)}`;
  draft.querySelector(".where").textContent = `${readable(path)}, ${linesOf(side, line)}${earlier}`;
  draft.querySelector("textarea").name = name;
  for (const button of all("button", draft)) button.value = name;
  form.querySelector("#other-drafts").append(draft);
  if (!place(draft)) tell(draft, "placed");
  return draft.querySelector("textarea");
}

const linesOf = (side, line) => `${side === "LEFT" ? "old " : ""}line ${line}`;

/** Leaves control and bidi characters encoded, so that they cannot disguise a name. */
const readable = (path) => decodeURIComponent(path).replace(/\p{C}/gu, encodeURIComponent);

/** Moves a draft below its line, and returns true. If the line is not there yet, this asks diff.js for it. */
function place(draft) {
  const { name } = draft.querySelector("textarea");
  const [, , , side, line, path] = name.split(":");
  const file = name.startsWith(prefix) && fileAt(path);
  if (!file || (side === "LEFT" && "newOnly" in form.querySelector("#diff").dataset)) return false;
  const row = file.querySelector(`pre[data-path] [id][data-${side === "LEFT" ? "o" : "n"}="${Number(line)}"]`);
  if (!row) {
    tell(file, "reveal", { side, line: Number(line) });
    return false;
  }
  draft.querySelector(".where").textContent = linesOf(side, line);
  insertBelow(row, draft);
  tell(draft, "placed");
  tell(file, "remarks");
  return true;
}

/** A pre element cannot hold a form's fields, so it is split. Side by side, that happens after the line's neighbour. */
function insertBelow(row, draft) {
  const lines = row.closest("pre");
  let last = row.matches(".run > del:has(+ ins, + .ins)") ? row.nextSibling : row;
  if (!last.nextSibling && last.parentElement !== lines) last = last.parentElement;
  if (last.nextSibling) {
    const range = new Range();
    range.selectNodeContents(lines);
    range.setStartAfter(last);
    const rest = lines.cloneNode();
    rest.append(range.extractContents());
    lines.after(rest);
    for (const each of [lines, rest]) each.dataset.height = each.querySelectorAll("[id], .gap").length;
  }
  let before = lines;
  while (before.nextElementSibling?.matches(".thread")) before = before.nextElementSibling;
  before.after(draft);
  draft.closest("details").open = true;
}

function remove(draft) {
  const file = draft.closest(".change");
  draft.remove();
  tell(file, "remarks");
}

function discard(draft) {
  const text = draft.querySelector("textarea");
  if (text.value.trim() && !confirm("Discard this comment?")) return;
  text.value = "";
  text.dispatchEvent(new Event("input", { bubbles: true }));
  const near = draft.parentElement.matches("details") && all("[name=at]", draft.parentElement).findLast((button) => button.compareDocumentPosition(draft) & Node.DOCUMENT_POSITION_FOLLOWING);
  (near || field("body")).focus({ preventScroll: true });
  remove(draft);
}

form.addEventListener("click", (event) => {
  const button = event.target.closest("[name=at], [name=discard]");
  if (!button) return;
  event.preventDefault();
  if (button.name === "discard") return discard(button.closest(".draft"));
  const [, side, line] = button.value.match(/([LR])(\d+)/);
  const name = `${prefix}${side === "L" ? "LEFT" : "RIGHT"}:${line}:${button.closest("pre").dataset.path}`;
  (field(name) ?? addDraft(name)).focus();
});

form.addEventListener("draft", (event) => {
  if (!event.detail.startsWith("body:")) return;
  event.preventDefault();
  addDraft(event.detail);
});

// The drafts of a deferred file stand at its end, and a line may have been in a gap.
const waiting = new Set(all(".deferred ~ .draft"));

form.addEventListener("rows", ({ target: file }) => {
  leaveTabOrder(file);
  // A search of the whole form for each file would slow a large diff.
  const others = document.getElementById("other-drafts")?.querySelectorAll(".draft") ?? [];
  for (const draft of [...waiting, ...others]) {
    const isHere = draft.isConnected && draft.querySelector("textarea").name.endsWith(`:${file.dataset.file}`);
    if (isHere && place(draft)) waiting.delete(draft);
  }
});

// A comment is empty now if another tab, or a page before Back, has sent or discarded it.
form.addEventListener("drafts", () => {
  for (const text of filled) if (!text.value) remove(text.closest(".draft"));
  countDrafts();
});

/** The fields of the comments that had a text when they were last counted. */
let filled = new Set();
const finish = form.querySelector("#finish");

function countDrafts() {
  filled = new Set(all(".draft [name^='body:']").filter((text) => text.value.trim()));
  const count = filled.size;
  const words = `${count} pending comment${count === 1 ? "" : "s"}`;
  form.querySelector("#pending").textContent = count ? `${words} will be sent with it.` : "To comment on a line, click its number.";
  finish.textContent = count ? `Finish your review (${count})` : "Review changes";
}

form.addEventListener("input", countDrafts);
countDrafts();

// ---- the verdict's form comes to the reader, who thus keeps the place in the diff.

const verdict = form.querySelector("#review");
const isRaised = () => verdict.classList.contains("raised");

function raise(is) {
  // The page keeps its length, and so its scroll position.
  verdict.parentElement.style.minHeight = is ? `${verdict.parentElement.offsetHeight}px` : "";
  verdict.classList.toggle("raised", is);
  finish.ariaExpanded = is;
  if (is) field("body").focus({ preventScroll: true });
}

document.addEventListener("click", (event) => {
  if (event.target.closest("a[href='#review']")) {
    event.preventDefault();
    raise(!isRaised());
  } else if (isRaised() && !event.composedPath().some((each) => each === verdict || each.popover)) raise(false);
});

// It must not cover what has the focus.
document.addEventListener("focusin", ({ target }) => isRaised() && target !== finish && !verdict.contains(target) && raise(false));

document.addEventListener("keydown", (event) => {
  if (event.key !== "Escape" || event.defaultPrevented || !isRaised()) return;
  raise(false);
  finish.focus({ preventScroll: true });
});

// ---- the Tab key stops at each block of lines, and the arrow keys then reach the lines' buttons.

function leaveTabOrder(root) {
  for (const button of all("[name=at]", root)) button.tabIndex = -1;
}

leaveTabOrder(form);

form.addEventListener("keydown", (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || !event.target.matches("pre[data-path]:focus-visible, [name=at]")) return;
  const buttons = all("[name=at]", event.target.closest(".change"));
  const next = event.target.name ? buttons[buttons.indexOf(event.target) + step] : event.target.querySelector("[name=at]");
  if (!next) return;
  event.preventDefault();
  next.focus();
});

// The Files tab works without this module. It opens and discards comments without asking the node, and moves between lines with the arrow keys.

const form = document.querySelector("form.review");
const all = (selector, root = form) => [...root.querySelectorAll(selector)];
const field = (name) => form.elements.namedItem(name);
const prefix = `body:${field("fork").value}:${field("head").value}:`;

// ---- drafts. The names of their fields are explained in drafts.py.

/** Adds a draft below its line, or above the verdict if this page lacks that line. Returns its field. */
function addDraft(name) {
  const [, , head, side, line, path] = name.split(":");
  const isHere = name.startsWith(prefix);
  const row = isHere && rowOf(path, side, line);
  const lines = `${side === "LEFT" ? "old " : ""}line ${line}`;

  const draft = document.querySelector("#new-draft").content.firstElementChild.cloneNode(true);
  draft.querySelector(".where").textContent = row ? lines : `${readable(path)}, ${lines}${isHere ? "" : ` of ${head.slice(0, 7)}`}`;
  draft.querySelector("textarea").name = name;
  for (const button of all("button", draft)) button.value = name;
  if (row) insertBelow(row, draft);
  else form.querySelector("#other-drafts").append(draft);
  draft.dispatchEvent(new CustomEvent("placed", { bubbles: true }));
  return draft.querySelector("textarea");
}

/** Leaves control and bidi characters encoded, so that they cannot disguise a name. */
const readable = (path) => decodeURIComponent(path).replace(/\p{C}/gu, encodeURIComponent);

function rowOf(path, side, line) {
  const blocks = all("pre[data-path]").filter((block) => block.dataset.path === path);
  return blocks.map((block) => block.querySelector(`[value$="${side[0]}${Number(line)}"]`)).find(Boolean)?.parentElement;
}

/** A pre element cannot hold a form's fields, so it is split. */
function insertBelow(row, draft) {
  let before = row.parentElement;
  if (row.nextSibling) {
    const rest = before.cloneNode();
    while (row.nextSibling) rest.append(row.nextSibling);
    before.after(rest);
  }
  while (before.nextElementSibling?.matches(".thread")) before = before.nextElementSibling;
  before.after(draft);
  draft.closest("details").open = true;
}

function discard(draft) {
  const text = draft.querySelector("textarea");
  if (text.value.trim() && !confirm("Discard this comment?")) return;
  text.value = "";
  text.dispatchEvent(new Event("input", { bubbles: true }));
  const near = draft.parentElement.matches("details") && all("[name=at]", draft.parentElement).findLast((button) => button.compareDocumentPosition(draft) & Node.DOCUMENT_POSITION_FOLLOWING);
  (near || field("body")).focus({ preventScroll: true });
  draft.remove();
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

// A comment is empty now if another tab, or a page before Back, has sent or discarded it.
form.addEventListener("drafts", () => {
  for (const text of filled) if (!text.value) text.closest(".draft").remove();
  countDrafts();
});

/** The fields of the comments that had a text when they were last counted. */
let filled = new Set();

function countDrafts() {
  filled = new Set(all(".draft [name^='body:']").filter((text) => text.value.trim()));
  const count = filled.size;
  const words = `${count} pending comment${count === 1 ? "" : "s"}`;
  form.querySelector("#pending").textContent = count ? `${words} will be sent with it.` : "To comment on a line, click its number.";
  form.querySelector("a.filled[href='#review']").textContent = count ? `Finish your review (${count})` : "Review changes";
}

form.addEventListener("input", countDrafts);
countDrafts();

// ---- the Tab key stops at each block of lines, and the arrow keys then reach the lines' buttons.

for (const button of all("[name=at]")) button.tabIndex = -1;

form.addEventListener("keydown", (event) => {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step || !event.target.matches("pre[data-path]:focus-visible, [name=at]")) return;
  const buttons = all("[name=at]", event.target.closest(".change"));
  const next = event.target.name ? buttons[buttons.indexOf(event.target) + step] : event.target.querySelector("button");
  if (!next) return;
  event.preventDefault();
  next.focus();
});

// Keeps what is typed into each form[data-draft] in this browser until it is written, so that it outlasts a closed tab or a dead node.
// The storage has the only copy that counts: every tab, and a page that Back restores, shows what is stored.
// Drafts belong to one account. They are deleted when it signs out, when another signs in, and after a week.
//
// A draft has:
//   texts   the value of each field that was changed
//   shown   for an edit, the fingerprint of the text that each change began with (the hidden field shown-NAME, or shown)
//   id      the name of the last attempt to send it, which the node repeats once that is written
//   sent    the key and the texts of that attempt
//
// Several forms may share a draft. One with data-part shows only the texts for which it has a field.

const KEPT_MS = 7 * 24 * 3600 * 1000;
const WRITTEN = /(?:^|; )gitquorum-written=(\w+)/;

const script = document.querySelector("script[data-account]");
const { root } = script.dataset;
const prefix = `draft ${root} `;
const path = location.pathname.slice(root.length);
const [pull] = path.match(/^\/[^/]+\/[^/]+\/pull\/(\d+|new)/) ?? [];
const viewerOf = (form) => form?.querySelector("[name=viewer]")?.value;
// A form that is given back still names its account after the session has ended. It is no draft of another account.
const account = script.dataset.account || viewerOf(document.querySelector("form[data-part]"));
for (const form of document.querySelectorAll("form[data-part]")) if (viewerOf(form) !== account) delete form.dataset.draft;
const forms = [...document.querySelectorAll("form[data-draft]")];

// ---- fields

const isKept = (field) => Boolean(field.name) && field.matches("textarea, select, input:not([data-unkept], [hidden], [type=hidden], [type=password], [type=radio])");
const fieldsOf = (form) => [...form.elements].filter(isKept);
const shownOf = (field) => field.form.elements.namedItem(`shown-${field.name}`) ?? field.form.elements.namedItem("shown");
const valueOf = (field) => (field.type === "checkbox" && !field.checked ? "" : field.value);

/** Returns the value that the node has printed. */
function printedIn(field) {
  if (field.type === "checkbox") return field.defaultChecked ? field.value : "";
  if (field.options) return ([...field.options].find((option) => option.defaultSelected) ?? field.options[0]).value;
  return field.defaultValue;
}

function setValue(field, value) {
  if (field.type === "checkbox") field.checked = Boolean(value);
  else if (!field.options || [...field.options].some((option) => option.value === value)) field.value = value;
}

function setHidden(form, name, value) {
  const field = form.elements.namedItem(name) ?? form.appendChild(Object.assign(document.createElement("input"), { type: "hidden", name }));
  field.value = value;
}

/** For each field: the stored value that it has last taken, and the value and fingerprint that it has without a draft. */
const states = new WeakMap();

function stateOf(field) {
  if (!states.has(field)) states.set(field, { stored: undefined, blank: printedIn(field), shown: shownOf(field)?.value });
  return states.get(field);
}

// ---- the storage

/** Returns each stored draft with its name in the storage. */
function stored() {
  const names = Object.keys(localStorage).filter((name) => name.startsWith(prefix));
  return names.map((name) => [name, JSON.parse(localStorage.getItem(name))]);
}

function remove(isGone) {
  for (const [name, draft] of stored()) if (isGone(draft)) localStorage.removeItem(name);
}

/** All pages of a pull request share its drafts. A repository's name may pass to another, so its identity (shown.py) replaces it. */
function nameOf(form) {
  const repository = form.elements.repository?.value;
  const place = repository ? (pull ?? path).replace(/^\/[^/]+\/[^/]+/, repository) : path;
  return `${prefix}${account} ${place} ${form.dataset.draft}`;
}

function load(form) {
  return { account, texts: {}, shown: {}, ...JSON.parse(localStorage.getItem(nameOf(form))) };
}

/** The names of the drafts for which the storage had no room. The browser asks before it leaves their page. */
const unsaved = new Set();
addEventListener("beforeunload", (event) => unsaved.size && event.preventDefault());

function save(name, draft) {
  unsaved.delete(name);
  try {
    if (Object.keys(draft.texts).length) localStorage.setItem(name, JSON.stringify({ ...draft, at: Date.now() }));
    else localStorage.removeItem(name);
  } catch {
    unsaved.add(name);
  }
}

/** Release 0.9.0 has named its drafts by their page's path. */
function adoptEarlier(form) {
  const name = `${prefix}${root}${pull} ${form.dataset.draft}`;
  const draft = JSON.parse(localStorage.getItem(name));
  if (!draft || localStorage.getItem(nameOf(form))) return;
  save(nameOf(form), draft);
  localStorage.removeItem(name);
}

/** Earlier releases have kept a draft for each reply, and for each address of a new pull request. The newest text counts. */
function joinEarlier() {
  for (const [name, draft] of stored().sort(([, one], [, other]) => one.at - other.at)) {
    const joined = name
      .replace(/(\/pull\/\d+) reply-\d+$/, "$1 review")
      .replace(/\/pull\/new\/(?:\S+\.\.\.)?(\S+) new$/, (_, head) => `/pull/new new ${decodeURIComponent(head)}`);
    if (joined === name) continue;
    const other = JSON.parse(localStorage.getItem(joined));
    save(joined, { ...draft, ...other, texts: { ...other?.texts, ...draft.texts } });
    localStorage.removeItem(name);
  }
}

// ---- saving

let isSignedOut = false;

document.addEventListener("input", ({ target: field }) => {
  if (!field.form?.dataset.draft || !isKept(field) || isSignedOut) return;
  const draft = load(field.form);
  const state = stateOf(field);
  const value = valueOf(field) === state.blank ? undefined : valueOf(field);
  if (value === undefined) delete draft.texts[field.name];
  else draft.texts[field.name] = value;
  draft.shown[field.name] = shownOf(field)?.value;
  save(nameOf(field.form), draft);
  state.stored = value;
});

document.addEventListener("submit", ({ target: form }) => {
  if (form.getAttribute("action") === `${root}/-/sign-out`) return signOut();
  if (!form.dataset.draft || isSignedOut) return;
  const key = form.querySelector("[name=key][type=hidden]");
  if (!key) return forget(form);

  const draft = load(form);
  // A form that is given back has some of the draft in hidden fields.
  const fields = [...form.elements].filter((field) => (isKept(field) && valueOf(field)) || field.name in draft.texts);
  const texts = JSON.stringify(fields.map((field) => [field.name, valueOf(field)]).sort());
  // The first attempt may have been written although no answer arrived. With its key, a second one writes nothing.
  if (draft.sent?.texts === texts) key.value = draft.sent.key;
  else draft.id = crypto.getRandomValues(new BigUint64Array(1))[0].toString(16);
  setHidden(form, "draft", draft.id);
  setHidden(form, "draft-name", form.dataset.draft);
  save(nameOf(form), { ...draft, sent: { key: key.value, texts } });
  unsaved.delete(nameOf(form));
});

// ---- deleting

const tabs = new BroadcastChannel(`drafts ${root}`);
tabs.addEventListener("message", () => (isSignedOut = true));

function signOut() {
  tabs.postMessage("signed out");
  remove(() => true);
}

/** The node reports the success only of a form with a key. If it refuses another, its answer has the fields. */
function forget(form) {
  localStorage.removeItem(nameOf(form));
  for (const field of fieldsOf(form)) stateOf(field).stored = undefined;
}

document.addEventListener("click", ({ target }) => {
  const form = target.closest("[data-discard]")?.closest("form[data-draft]");
  if (!form) return;
  const draft = load(form);
  for (const field of fieldsOf(form)) delete draft.texts[field.name];
  save(nameOf(form), draft);
  show(form);
});

/** Removes only the texts that this attempt has sent, and that have not changed since. The node has given "unwritten" back. */
function removeSent(id, unwritten = []) {
  for (const [name, draft] of stored().filter(([, each]) => each.id === id && each.sent)) {
    for (const [field, text] of JSON.parse(draft.sent.texts)) {
      if (draft.texts[field] === text && !unwritten.includes(field)) delete draft.texts[field];
    }
    save(name, { ...draft, id: undefined, sent: undefined });
  }
}

function removeWritten() {
  const [, id] = document.cookie.match(WRITTEN) ?? [];
  if (id) {
    document.cookie = `gitquorum-written=; Max-Age=0; Path=${root || "/"}`;
    removeSent(id);
  }
  for (const form of forms.filter((each) => each.dataset.written)) {
    removeSent(form.dataset.written, fieldsOf(form).filter(printedIn).map((field) => field.name));
    delete form.dataset.written;
  }
}

// ---- showing. The event "draft" lets a page place a text for which it has no field, and "drafts" follows every change.

function show(form) {
  const draft = load(form);
  const sharing = forms.filter((each) => each.dataset.draft === form.dataset.draft);
  for (const name of "part" in form.dataset ? [] : Object.keys(draft.texts)) {
    if (sharing.some((each) => each.elements.namedItem(name))) continue;
    const isPlaced = !form.dispatchEvent(new CustomEvent("draft", { cancelable: true, detail: name }));
    if (!isPlaced && name.startsWith("body")) addField(form, name);
  }
  for (const field of fieldsOf(form)) showIn(field, draft);
  announce(form, draft);
  form.dispatchEvent(new CustomEvent("drafts", { detail: Object.keys(draft.texts) }));
}

function showIn(field, draft) {
  const state = stateOf(field);
  const value = draft.texts[field.name];
  if (value === state.stored) return;
  state.stored = value;
  setValue(field, value ?? state.blank ?? valueOf(field));
  // An edit that returns keeps its fingerprint, so the node refuses it if the text has changed since.
  const shown = shownOf(field);
  if (shown) shown.value = value === undefined ? state.shown : (draft.shown[field.name] ?? "");
  if (value === undefined) return;
  for (let fold = field.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
}

/** A page that answers a form prints the draft itself. For an edit, it has also shown what that would replace. */
function adoptPrinted(form) {
  const draft = load(form);
  const fields = fieldsOf(form).filter((field) => draft.texts[field.name] === printedIn(field));
  for (const field of fields) {
    const isNewText = field.matches("textarea") && !shownOf(field);
    Object.assign(stateOf(field), { stored: printedIn(field), blank: isNewText ? "" : null });
    draft.shown[field.name] = shownOf(field)?.value;
  }
  if (fields.length) save(nameOf(form), draft);
}

/** After a conflict, the node prints the text that it was sent together with the newer changes. That replaces the draft's. */
function adoptMerged(form) {
  const draft = load(form);
  if (!draft.sent || draft.id !== form.dataset.supersedes) return;
  for (const [name, text] of JSON.parse(draft.sent.texts)) {
    if (draft.texts[name] === text) draft.texts[name] = printedIn(form.elements.namedItem(name));
  }
  save(nameOf(form), { ...draft, id: undefined, sent: undefined });
}

/** Says so if the draft hides something that the node has printed. */
function announce(form, draft) {
  const hides = (field) => field.name in draft.texts && stateOf(field).blank && valueOf(field) !== stateOf(field).blank;
  form.querySelector(".restored")?.remove();
  if (!fieldsOf(form).some(hides)) return;
  const notice = Object.assign(document.createElement("p"), { className: "restored warn", role: "status" });
  const discard = Object.assign(document.createElement("button"), { type: "button", className: "word", textContent: "Discard them" });
  discard.dataset.discard = "";
  notice.append("! This form has changes that you have not sent. ", discard);
  form.prepend(notice);
}

function addField(form, name) {
  const field = Object.assign(document.createElement("textarea"), { name, rows: 4 });
  const label = Object.assign(document.createElement("label"), { className: "fields", textContent: form.dataset.label ?? "Unsent text" });
  label.append(field);
  form.append(label);
}

function showAll() {
  removeWritten();
  if (account) forms.forEach(show);
}

remove((draft) => Date.now() - draft.at > KEPT_MS || (script.dataset.account && draft.account !== account));
joinEarlier();
removeWritten();
for (const form of forms) {
  // After Back, the browser would otherwise fill in texts that are written already.
  form.setAttribute("autocomplete", "off");
  if (!account) continue;
  adoptEarlier(form);
  adoptMerged(form);
  adoptPrinted(form);
}
// By then, the page's other modules listen for the events.
addEventListener("DOMContentLoaded", showAll);
addEventListener("pageshow", ({ persisted }) => persisted && showAll());
addEventListener("storage", showAll);

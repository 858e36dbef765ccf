// Keeps the texts of each form[data-draft] in this browser until the form is written, so that they outlast a closed tab or a dead node.
// Drafts belong to one account. They are deleted when it signs out, when another signs in, and after a week.

const KEPT_MS = 7 * 24 * 3600 * 1000;
const WRITTEN = /(?:^|; )gitquorum-written=(\w+)(\.partly)?/;

const script = document.querySelector("script[data-account]");
const { account, root } = script.dataset;
const prefix = `draft ${root} `;

const isText = (field) => field.name === "title" || Boolean(field.name?.startsWith("body"));
const textsOf = (form) => [...form.elements].filter((field) => isText(field) && field.type !== "hidden");

/** Returns each stored draft with its name in the storage. */
function stored() {
  const names = Object.keys(localStorage).filter((name) => name.startsWith(prefix));
  return names.map((name) => [name, JSON.parse(localStorage.getItem(name))]);
}

function remove(isGone) {
  for (const [name, draft] of stored()) if (isGone(draft)) localStorage.removeItem(name);
}

/** All pages of a request share its drafts. */
function nameOf(form) {
  return `${prefix}${location.pathname.replace(/(\/pull\/\d+)\/.*/, "$1")} ${form.dataset.draft}`;
}

function load(form) {
  const id = crypto.getRandomValues(new BigUint64Array(1))[0].toString(16);
  return JSON.parse(localStorage.getItem(nameOf(form))) ?? { id, account, texts: {} };
}

function save(form, draft) {
  if (Object.keys(draft.texts).length) localStorage.setItem(nameOf(form), JSON.stringify({ ...draft, at: Date.now() }));
  else localStorage.removeItem(nameOf(form));
}

function setHidden(form, name, value) {
  const field = form.elements.namedItem(name) ?? form.appendChild(Object.assign(document.createElement("input"), { type: "hidden", name }));
  field.value = value;
}

// ---- saving

let isSignedOut = false;

document.addEventListener("input", ({ target }) => {
  const form = target.form;
  if (!form?.dataset.draft || !isText(target) || isSignedOut) return;
  const draft = load(form);
  if (target.value) draft.texts[target.name] = target.value;
  else delete draft.texts[target.name];
  save(form, draft);
});

document.addEventListener("submit", ({ target: form }) => {
  if (form.getAttribute("action") === `${root}/-/sign-out`) return signOut();
  if (!form.dataset.draft || isSignedOut) return;
  const draft = load(form);
  // The first attempt may have been written although no answer arrived. With its key, a second one writes nothing.
  const texts = JSON.stringify(textsOf(form).filter((field) => field.value).map((field) => [field.name, field.value]).sort());
  const key = draft.sent?.texts === texts ? draft.sent.key : form.elements.namedItem("key").defaultValue;
  setHidden(form, "key", key);
  setHidden(form, "draft", draft.id);
  save(form, { ...draft, sent: { key, texts } });
});

// ---- deleting

const tabs = new BroadcastChannel(`drafts ${root}`);
tabs.addEventListener("message", () => (isSignedOut = true));

function signOut() {
  tabs.postMessage("signed out");
  remove(() => true);
}

function removeWritten() {
  const [, id, partly] = document.cookie.match(WRITTEN) ?? [];
  if (!id) return;
  document.cookie = `gitquorum-written=; Max-Age=0; Path=${root || "/"}`;
  const form = partly && forms.find((each) => load(each).id === id);
  remove((draft) => draft.id === id);
  if (!form) return;
  const left = textsOf(form).filter((field) => field.defaultValue);
  save(form, { ...load(form), texts: Object.fromEntries(left.map((field) => [field.name, field.defaultValue])) });
}

// ---- restoring

function restore(form) {
  for (const [name, value] of Object.entries(load(form).texts)) {
    const isPlaced = () => !form.dispatchEvent(new CustomEvent("draft", { bubbles: true, cancelable: true, detail: { name, value } }));
    const field = form.elements.namedItem(name) ?? (isPlaced() ? null : addField(form, name));
    if (!field || field.value === value) continue;
    field.value = value;
    for (let fold = field.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
  }
}

function addField(form, name) {
  const field = Object.assign(document.createElement("textarea"), { name, rows: 4 });
  const label = Object.assign(document.createElement("label"), { className: "fields", textContent: "Unsent text" });
  label.append(field);
  form.append(label);
  return field;
}

const forms = [...document.querySelectorAll("form[data-draft]")];
remove((draft) => Date.now() - draft.at > KEPT_MS || (account && draft.account !== account));
removeWritten();
// By then, the page's other modules listen for the event "draft".
if (account) addEventListener("DOMContentLoaded", () => forms.forEach(restore));

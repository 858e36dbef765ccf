// The editor works without this module. It shows the preview without leaving the page, so that the cursor and the undo history stay.

const form = document.querySelector("form.editor");
const preview = form?.querySelector("#preview");
const text = form?.elements.body;

// A text must be shown even if its file or its branch is gone.
form?.addEventListener("drafts", ({ detail: names }) => names.includes("body") && (form.hidden = false));

// A browser that focuses a field may put the cursor at its end.
if (text?.autofocus) text.setSelectionRange(0, 0);

form?.elements.preview?.addEventListener("click", async (event) => {
  event.preventDefault();
  const body = new URLSearchParams(new FormData(form, event.currentTarget));
  const answer = await fetch(form.action, { method: "POST", body, headers: { Accept: "text/html" } }).catch(() => null);
  const page = new DOMParser().parseFromString((await answer?.text().catch(() => "")) ?? "", "text/html");
  const shown = page.querySelector("#why") ?? page.querySelector("#preview");
  if (shown?.id === "preview") preview.replaceChildren(...shown.childNodes);
  else preview.replaceChildren(Object.assign(document.createElement("p"), { className: "bad", textContent: shown?.textContent ?? "✗ The node has not answered. Try again." }));
  preview.scrollIntoView({ block: "nearest" });
});

// A preview of an earlier text would mislead.
text?.addEventListener("input", () => preview.replaceChildren());

form?.elements.files?.addEventListener("change", ({ target: field }) => {
  const bytes = [...field.files].reduce((sum, file) => sum + file.size, 0);
  field.setCustomValidity(bytes > Number(field.dataset.bytesMax) ? "These files are too large for one upload." : "");
});

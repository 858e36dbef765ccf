// The conversation works without this module. It shows what the review's draft has, apart from the replies to this page's threads.

const form = document.querySelector("#unsent");
const pending = form.querySelector("#pending");
const link = Object.assign(document.createElement("a"), { href: form.dataset.review, textContent: "Finish your review" });

// Only a reply gets a field here. The other texts belong to the Files tab.
form.addEventListener("draft", (event) => {
  if (!event.detail.startsWith("body-reply-")) event.preventDefault();
});

form.addEventListener("drafts", ({ detail: names }) => {
  const count = names.filter((name) => name.startsWith("body:")).length;
  const comments = `${count} pending comment${count === 1 ? "" : "s"}`;
  pending.hidden = !count && !names.includes("body");
  if (!pending.hidden) pending.replaceChildren(`! You have not sent ${count ? comments : "the summary of your review"}. `, link);
  form.hidden = pending.hidden && !form.querySelector("textarea");
});

// Refreshes the page every few seconds, unless the user is interacting with it.
const main = document.querySelector("main");
let currentHtml = main.innerHTML;

function isInUse() {
  const hasEdits = [...main.querySelectorAll("input")].some((each) => each.value !== each.defaultValue);
  const isSelected = !getSelection().isCollapsed;
  return document.hidden || hasEdits || isSelected || main.querySelector("details[open], :focus");
}

async function refresh() {
  const response = isInUse() ? null : await fetch(location.href, { signal: AbortSignal.timeout(15000) }).catch(() => ({ ok: false }));
  main.classList.toggle("paused", !response); // a stale status must not look healthy
  if (response?.redirected) return location.reload();
  if (response) main.classList.toggle("old", !response.ok);
  if (response?.ok) {
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const latest = page.querySelector("main").innerHTML;
    if (latest !== currentHtml && !isInUse()) main.innerHTML = currentHtml = latest;
  }
  setTimeout(refresh, 5000);
}

setTimeout(refresh, 5000);

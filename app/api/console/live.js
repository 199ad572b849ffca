// Shows the latest state of a page every few seconds, unless somebody is using it.
const main = document.querySelector("main");
let shown = main.innerHTML;

function isInUse() {
  const isWritten = [...main.querySelectorAll("input")].some((each) => each.value !== each.defaultValue);
  const isSelected = !getSelection().isCollapsed;
  return document.hidden || isWritten || isSelected || main.querySelector("details[open], :focus");
}

async function refresh() {
  const answer = isInUse() ? null : await fetch(location.href, { signal: AbortSignal.timeout(15000) }).catch(() => ({ ok: false }));
  main.classList.toggle("paused", !answer); // a state that is not refreshed must not stay green
  if (answer?.redirected) return location.reload();
  if (answer) main.classList.toggle("old", !answer.ok);
  if (answer?.ok) {
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const latest = page.querySelector("main").innerHTML;
    if (latest !== shown && !isInUse()) main.innerHTML = shown = latest;
  }
  setTimeout(refresh, 5000);
}

setTimeout(refresh, 5000);

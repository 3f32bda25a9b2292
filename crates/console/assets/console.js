// Live updates for the console. Every page also works without this script.
//
// A page with `data-refresh-ms` fetches itself again and patches `main` in place, so that focus, selection,
// scroll positions and typed text survive.

/** A server that takes longer than this is reported as not responding. */
const TIMEOUT_MS = 3000;

/** Set while a form is being submitted, when neither a second click nor a refresh may interfere. */
let isSubmitting = false;

/** Numbers the requests, so that a slow response cannot undo a later one. */
let latestRequest = 0;

/**
 * Whether `next` is a new version of `current`, as opposed to a replacement for it.
 * @param {Node} current
 * @param {Node} next
 */
function isSameNode(current, next) {
  if (!(current instanceof Element && next instanceof Element)) return current.nodeName === next.nodeName;
  const identity = ["id", "name", "action"];
  return (
    current.nodeName === next.nodeName && identity.every((key) => current.getAttribute(key) === next.getAttribute(key))
  );
}

/**
 * Makes `current` equal to `next`, touching only what differs.
 * @param {Node} current
 * @param {Node} next
 */
function patch(current, next) {
  if (current.isEqualNode(next)) return;
  if (!(current instanceof Element && next instanceof Element)) {
    current.nodeValue = next.nodeValue;
    return;
  }
  // Attributes are only a control's defaults, so what the visitor has entered stays. So does an open <details>.
  for (const name of new Set([...current.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (name === "open" || value === current.getAttribute(name)) continue;
    if (value === null) current.removeAttribute(name);
    else current.setAttribute(name, value);
  }
  const [before, after] = [[...current.childNodes], [...next.childNodes]];
  after.forEach((child, index) => {
    const old = before[index];
    if (!old) current.append(child);
    else if (isSameNode(old, child)) patch(old, child);
    else old.replaceWith(child);
  });
  before.slice(after.length).forEach((child) => child.remove());
}

/** @param {boolean} isOffline */
function showOffline(isOffline) {
  document.getElementById("offline")?.toggleAttribute("hidden", !isOffline);
  document.body.classList.toggle("stale", isOffline);
}

/**
 * Fetches this page again and applies it. An error page replaces the content too, since it explains itself.
 * @param {string} url
 * @param {RequestInit} options
 */
async function refresh(url = location.href, options = {}) {
  const request = ++latestRequest;
  try {
    const response = await fetch(url, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const [current, next] = [document.getElementById("main"), page.getElementById("main")];
    showOffline(!next);
    if (!current || !next || isSubmitting || request !== latestRequest) return;
    patch(current, next);
    // Behind a load balancer, another node may have taken over, and it accepts only its own sign-out form.
    const [visitor, nextVisitor] = [document, page].map((root) => root.querySelector(".visitor"));
    if (visitor && nextVisitor) patch(visitor, nextVisitor);
    document.title = page.title;
  } catch {
    showOffline(true);
  }
}

/** @param {number} intervalMs */
async function keepFresh(intervalMs) {
  const toggle = document.querySelector("#live input");
  document.getElementById("live")?.removeAttribute("hidden");
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
    const isPaused = toggle instanceof HTMLInputElement && !toggle.checked;
    if (!document.hidden && !isPaused && !isSubmitting) await refresh();
  }
}

document.addEventListener("submit", (event) => {
  if (!(event.target instanceof HTMLFormElement) || event.target.getAttribute("method") !== "post") return;
  // A form with `data-in-place` leads back to this page, so focus and scroll position can stay.
  if (event.target.hasAttribute("data-in-place")) {
    event.preventDefault();
    const fields = [...new FormData(event.target, event.submitter)].map(([name, value]) => [name, String(value)]);
    void refresh(event.target.action, { method: "POST", body: new URLSearchParams(fields) });
    return;
  }
  if (isSubmitting) event.preventDefault();
  isSubmitting = true;
  // The page stays if the visitor cancels the navigation.
  setTimeout(() => (isSubmitting = false), TIMEOUT_MS);
});

// By the second click of a double click, such a form's button may already do the opposite.
document.addEventListener("click", (event) => {
  const isInPlace = event.target instanceof Element && event.target.closest("form[data-in-place]");
  if (isInPlace && event.detail > 1) event.preventDefault();
});

// A checkbox with `data-select-all` checks all others in its form.
document.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || !target.hasAttribute("data-select-all")) return;
  for (const box of target.form?.querySelectorAll("input") ?? []) {
    if (box.type === "checkbox" && box.closest("tbody")) box.checked = target.checked;
  }
});

// A page from the back-forward cache has old data and forms that were already submitted.
addEventListener("pageshow", (event) => event.persisted && location.reload());

const intervalMs = Number(document.body.dataset.refreshMs);
if (intervalMs > 0) void keepFresh(intervalMs);

// Fetches the page again while it is visible, and changes only what differs: focus, input and scrolling stay.
// Copies commands.
// @ts-check

const INTERVAL_MS = 5000;

/** @type {{createHTML(html: string): string}} */
const policy = Reflect.get(window, "trustedTypes")?.createPolicy("certus", {
  createHTML: (/** @type {string} */ html) => html,
}) ?? { createHTML: (html) => html };

/** Makes `old` equal to `fresh`.
 * @param {ChildNode} old
 * @param {ChildNode} fresh */
function update(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (!(old instanceof Element && fresh instanceof Element) || old.tagName !== fresh.tagName) {
    old.replaceWith(fresh);
    return;
  }
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const [before, after] = [[...old.childNodes], [...fresh.childNodes]];
  after.forEach((child, index) => (before[index] ? update(before[index], child) : old.append(child)));
  for (const child of before.slice(after.length)) child.remove();
}

let updatedAt = new Date();

async function refresh() {
  if (document.visibilityState === "visible") {
    const html = await fetch(location.href).then((response) => response.text()).catch(() => "");
    const fresh = new DOMParser().parseFromString(policy.createHTML(html), "text/html").querySelector("main");
    const old = document.querySelector("main");
    if (old && fresh) {
      update(old, fresh);
      updatedAt = new Date();
    }
    const since = updatedAt.toISOString().slice(11, 19);
    document.getElementById("stale")?.replaceChildren(fresh ? "" : `The dashboard has ended. This page is from ${since} UTC.`);
  }
  setTimeout(refresh, INTERVAL_MS);
}

if ("live" in document.body.dataset) setTimeout(refresh, INTERVAL_MS);

if (navigator.clipboard) document.documentElement.classList.add("can-copy");
document.addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLElement && target.matches(".copy"))) return;
  await navigator.clipboard.writeText(target.previousElementSibling?.textContent ?? "");
  target.classList.add("done");
  setTimeout(() => target.classList.remove("done"), 1500);
});

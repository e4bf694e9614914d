// Fetches the page again while it is visible, and changes only what differs: focus, input and scrolling stay.
// Copies commands.
// @ts-check

const INTERVAL_MS = 5000;

/** @type {{createHTML(html: string): string}} */
const policy = Reflect.get(window, "trustedTypes")?.createPolicy("certus", {
  createHTML: (/** @type {string} */ html) => html,
}) ?? { createHTML: (html) => html };

/** An element that must stay what it is, and its counterpart in the fresh page.
 * @typedef {[Element, Element]} Pair */

/** Makes `old` equal to `fresh`.
 * @param {ChildNode} old
 * @param {ChildNode} fresh
 * @param {Pair[]} kept */
function update(old, fresh, kept) {
  if (old.isEqualNode(fresh)) return;
  if (!(old instanceof Element && fresh instanceof Element) || old.tagName !== fresh.tagName) {
    old.replaceWith(fresh);
    return;
  }
  for (const { name } of [...old.attributes]) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  updateChildren(old, [...old.childNodes], [...fresh.childNodes], null, kept);
}

/** Makes the children `before`, which stand in front of `end`, equal to `after`. They are matched by position,
 * counted from each child that contains a kept element.
 * @param {Element} parent
 * @param {ChildNode[]} before
 * @param {ChildNode[]} after
 * @param {ChildNode | null} end
 * @param {Pair[]} kept */
function updateChildren(parent, before, after, end, kept) {
  for (const [old, fresh] of kept) {
    const [here, there] = [before.findIndex((child) => child.contains(old)), after.findIndex((child) => child.contains(fresh))];
    if (here < 0 || there < 0) continue;
    updateChildren(parent, before.slice(0, here), after.slice(0, there), before[here], kept);
    update(before[here], after[there], kept);
    updateChildren(parent, before.slice(here + 1), after.slice(there + 1), end, kept);
    return;
  }
  after.forEach((child, index) => (before[index] ? update(before[index], child, kept) : parent.insertBefore(child, end)));
  for (const child of before.slice(after.length)) child.remove();
}

/** Returns what an element does, which stays the same when its row moves.
 * @param {Element} element */
function meaning(element) {
  const form = element.closest("form");
  const hidden = [...(form?.querySelectorAll("[type=hidden]") ?? [])].map((input) => input.getAttribute("value"));
  const own = ["href", "name", "aria-label"].map((name) => element.getAttribute(name));
  const copied = element.matches(".copy") && element.previousElementSibling?.textContent;
  return JSON.stringify([element.tagName, form?.getAttribute("action"), hidden, own, copied]);
}

/** Returns the element of the page `fresh` that does what `element` of the page `old` does.
 * @param {Element} element
 * @param {Element} old
 * @param {Element} fresh */
function counterpart(element, old, fresh) {
  const wanted = meaning(element);
  const [before, after] = [old, fresh].map((page) => [...page.querySelectorAll(element.tagName)].filter((one) => meaning(one) === wanted));
  return after[before.indexOf(element)] ?? after[0];
}

/** Shows the content of `fresh`. The focus stays on the same thing, and no typed text is lost.
 * @param {Element} old
 * @param {Element} fresh */
function show(old, fresh) {
  const focused = old.querySelector(":focus");
  /** @type {Pair[]} */
  const kept = [];
  for (const element of [...(focused ? [focused] : []), ...old.querySelectorAll("form.fields")]) {
    const same = counterpart(element, old, fresh);
    if (same) kept.push([element, same]);
    // Its row is gone, and the next row's button must not get the focus.
    else if (element instanceof HTMLElement) element.blur();
  }
  update(old, fresh, kept);
}

let updatedAt = new Date();

async function refresh() {
  if (document.visibilityState === "visible") {
    const response = await fetch(location.href).catch(() => null);
    const html = (await response?.text().catch(() => "")) ?? "";
    const page = new DOMParser().parseFromString(policy.createHTML(html), "text/html");
    const [old, fresh] = [document, page].map((one) => one.querySelector("main"));
    let fault = "The dashboard has ended.";
    // An error must not replace a page that has content.
    if (old && fresh && (response?.ok || old.querySelector("#error"))) {
      show(old, fresh);
      document.title = page.title;
      updatedAt = new Date();
      fault = "";
    } else if (fresh) {
      fault = [...fresh.querySelectorAll("#error p")].map((line) => line.textContent).join(" ");
    }
    const since = updatedAt.toISOString().slice(11, 19);
    document.getElementById("stale")?.replaceChildren(fault && `${fault} This page is from ${since} UTC.`);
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

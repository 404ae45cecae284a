// Live updates, log following and form previews. Pages and actions work without it.
/* global document, location, history, localStorage, navigator, matchMedia, getSelection, fetch, setTimeout, clearTimeout,
   AbortSignal, DOMParser, FormData, Node, URL, URLSearchParams */
"use strict";

const POLL_MS = 400;
const RETRY_MS = 1000;
// The timeout is longer than a node waits for a leader.
const TIMEOUT_MS = 10000;
const TYPING_MS = 200;
const LOG_LINES_MAX = 5000;

/** @type {(selector: string) => HTMLElement | null} */
const find = (selector) => document.querySelector(selector);
/** @type {(ms: number) => Promise<void>} */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
/** @type {(html: string) => Document} */
const parse = (html) => new DOMParser().parseFromString(html, "text/html");

if (localStorage.theme) document.documentElement.dataset.theme = localStorage.theme;

/**
 * Changes `old` to look like `fresh`, in place, so that focus, selection and scroll positions stay.
 * @param {Node} old @param {Node} fresh
 */
function morph(old, fresh) {
  if (old.nodeName !== fresh.nodeName || (old.nodeName === "INPUT" && old.name !== fresh.name)) return old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.isEqualNode(fresh) || (old.dataset.keep && old.dataset.keep === fresh.dataset.keep)) return;
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
  freshes.forEach((child, place) => (olds[place] ? morph(olds[place], child) : old.append(child)));
  olds.slice(freshes.length).forEach((child) => child.remove());
}

/** @param {string} url @param {RequestInit} options @returns {Promise<{status: number, html: string} | null>} null if the node is lost */
async function request(url, options = {}) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options });
    return { status: response.status, html: await response.text() };
  } catch {
    return null;
  }
}

/** @param {"lost" | "leaderless" | ""} problem */
function showConnection(problem) {
  for (const id of ["lost", "leaderless"]) find(`#${id}`).hidden = problem !== id;
  document.body.classList.toggle("stale", problem !== "");
}

let renderedAt = Date.now();

/** Asks whether the page has changed, and applies the change. */
async function update() {
  const [main, url] = [find("main"), location.href];
  const isDue = Date.now() - renderedAt > 1000 * main.dataset.period;
  const response = main.dataset.period
    ? await request(url, { headers: { "X-Console-Version": isDue ? "expired" : main.dataset.version } })
    : await request("/console/alive");
  if (!response || response.status === 503) return showConnection(response ? "leaderless" : "lost");
  if (response.status === 401) return location.reload();
  showConnection("");
  if (url === location.href && ![204, 429].includes(response.status)) show(response.html);
}

/** @param {string} html a whole page */
function show(html) {
  const page = parse(html);
  if (!page.querySelector("main#main")) return;
  renderedAt = Date.now();
  document.title = page.title;
  morph(find("main"), page.querySelector("main"));
  loadParts();
}

/** Fills the parts that are too slow to hold up their page. */
function loadParts() {
  document.querySelectorAll("[data-load]").forEach(async (part) => {
    const url = part.dataset.load;
    delete part.dataset.load;
    const response = await request(url);
    if (response?.status === 200) part.replaceChildren(...parse(response.html).body.childNodes);
    else part.dataset.load = url;
  });
}

/** Appends the lines after the viewer's token. @param {HTMLElement} viewer */
async function follow(viewer) {
  const token = viewer.querySelector("input");
  const body = new URLSearchParams({ csrf: find("main").dataset.csrf, token: token?.value ?? "" });
  const response = await request(viewer.dataset.follow, { method: "POST", body });
  if (response?.status !== 200) return;
  const isAtEnd = viewer.scrollHeight - viewer.scrollTop - viewer.clientHeight < 40;
  const fresh = parse(response.html).body;
  viewer.querySelector("[data-error]")?.remove();
  if (fresh.querySelector("input")) token?.remove();
  // A warning is repeated as long as its cause lasts.
  for (const note of fresh.querySelectorAll(".note")) if (note.isEqualNode(viewer.lastElementChild)) note.remove();
  viewer.append(...fresh.childNodes);
  while (viewer.childElementCount > LOG_LINES_MAX) viewer.firstElementChild.remove();
  if (isAtEnd) viewer.scrollTop = viewer.scrollHeight;
}

/** Repeats `step` while the page is visible. @param {() => Promise<void>} step */
async function poll(step) {
  for (;;) {
    await sleep(document.body.classList.contains("stale") || !find("main").dataset.period ? RETRY_MS : POLL_MS);
    if (!document.hidden) await step();
  }
}

/** @param {HTMLFormElement} form */
async function filter(form) {
  const url = new URL(form.action);
  url.search = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
  history.replaceState(null, "", url);
  const response = await request(url);
  if (response && url.href === location.href) show(response.html);
}

/** Updates a form's command and problem for what is typed in it. @param {HTMLFormElement} form */
async function preview(form) {
  const fields = () => `${new URLSearchParams(new FormData(form))}&preview=1`;
  const sent = fields();
  const response = await request(form.getAttribute("action"), { method: "POST", body: new URLSearchParams(sent) });
  if (response?.status !== 200 || sent !== fields()) return;
  const page = parse(response.html);
  for (const part of page.querySelectorAll("#command, #problem")) morph(find(`#${part.id}`), part);
  if (page.querySelector("details[open]")) find("details").open = true;
  numberLines();
}

/** Draws the editor's line numbers, and marks the line of its error. */
function numberLines() {
  const [editor, gutter] = [find(".editor textarea"), find(".gutter")];
  if (!editor) return;
  const marked = Number(find("[data-line]")?.dataset.line);
  gutter.replaceChildren(...editor.value.split("\n", 20000).map((_, place) => {
    const number = document.createElement(place + 1 === marked ? "mark" : "span");
    number.textContent = place + 1;
    return number;
  }));
  editor.onscroll = () => (gutter.scrollTop = editor.scrollTop);
  editor.onscroll();
}

/** @param {number} line counted from 1 */
function selectLine(line) {
  const editor = find(".editor textarea");
  const lines = editor.value.split("\n");
  const start = lines.slice(0, line - 1).reduce((sum, one) => sum + one.length + 1, 0);
  editor.focus();
  editor.setSelectionRange(start, start + (lines[line - 1] ?? "").length);
  editor.scrollTop = ((line - 5) * editor.scrollHeight) / lines.length;
}

/** Without TLS a browser may have no clipboard, so the text is also selected. @param {HTMLElement} button */
async function copy(button) {
  const code = button.previousElementSibling;
  getSelection().selectAllChildren(code);
  button.textContent = await (navigator.clipboard?.writeText(code.textContent) ?? Promise.reject()).then(() => "Copied", () => "Selected");
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

function switchTheme() {
  const isDark = localStorage.theme ? localStorage.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  document.documentElement.dataset.theme = localStorage.theme = isDark ? "light" : "dark";
}

let typing;
document.addEventListener("input", ({ target }) => {
  clearTimeout(typing);
  if (target.matches("[data-submit]")) target.form.submit();
  else if (target.form?.matches("[data-filter]")) typing = setTimeout(filter, TYPING_MS, target.form);
  else if (target.form?.matches("[data-preview]")) typing = setTimeout(preview, TYPING_MS, target.form);
  numberLines();
});

document.addEventListener("click", ({ target }) => {
  if (target.matches("[data-copy]")) copy(target);
  else if (target.matches("[data-theme-switch]")) switchTheme();
  else if (target.matches("[data-line]")) selectLine(Number(target.dataset.line));
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.target.matches("input, textarea, select") || !find("input[type=search]")) return;
  event.preventDefault();
  find("input[type=search]").focus();
});

document.addEventListener("DOMContentLoaded", () => {
  if (!find("main#main")) return;
  const url = new URL(location.href);
  url.searchParams.delete("done");
  history.replaceState(null, "", url);
  for (const link of document.querySelectorAll("[data-node]")) link.hidden = link.origin === location.origin;
  for (const current of document.querySelectorAll("nav [aria-current]")) current.parentElement.scrollLeft = current.offsetLeft - 100;
  loadParts();
  numberLines();
  poll(update);
  const viewer = find(".logs");
  if (!viewer) return;
  viewer.scrollTop = viewer.scrollHeight;
  if (viewer.dataset.follow) poll(() => follow(viewer));
});

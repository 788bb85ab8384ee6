// Live refresh, forms that survive errors, file uploads, copying and the theme. All HTML comes from the server.
"use strict";

const POLL_MS = 3000;
const POLL_TIMEOUT_MS = 20000;
const REVEAL_MS = 60000;
const FILE_BYTES_MAX = 64 * 1024;
const FOCUSABLE = "a, button, summary, [tabindex]";

const one = (selector, root = document) => root.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const message = (name) => document.body.dataset[name];
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
const isHtml = (response) => response.headers.get("content-type")?.startsWith("text/html");

document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "";

function switchTheme() {
  const preferred = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (document.documentElement.dataset.theme || preferred) === "dark" ? "light" : "dark";
  document.documentElement.dataset.theme = next;
  localStorage.setItem("theme", next === preferred ? "" : next);
}

function switchLanguage(tag) {
  document.cookie = `twinkeep-language=${tag}; Path=/; Max-Age=31536000; SameSite=Lax`;
  // A reload would send a refused sign-in again.
  location.replace(one(".sign-in") ? "/sign-in" : location.pathname + location.search);
}

function showAlert(text) {
  one("#alert").textContent = text;
  one("#alert").hidden = !text;
}

// Shows the fields and choices whose conditions hold.
function applyConditions() {
  for (const element of all("[data-when^='?']")) {
    const fields = element.closest("form").elements;
    const conditions = [...new URLSearchParams(element.dataset.when)];
    element.hidden = !conditions.every(([name, value]) => fields[name].value === value);
    if (!element.matches(".field")) (element.control ?? element).disabled = element.hidden;
  }
  for (const select of all("select")) {
    const offered = [...select.options].filter((option) => !option.hidden);
    select.selectedIndex = (offered.find((option) => option.value === select.value) ?? offered[0])?.index ?? -1;
  }
}

// Puts a chosen file into the hidden field beside it, as Base64.
async function readFile(input) {
  const [file] = input.files;
  input.nextElementSibling.value = "";
  if (!file) return;
  if (file.size === 0 || file.size > FILE_BYTES_MAX) {
    const text = `${file.name} (${file.size} B): ${message("fileSize")}`;
    one(".error", input.parentElement).textContent = text;
    input.focus();
    throw new RangeError(text);
  }
  const bytes = new Uint8Array(await file.arrayBuffer());
  input.nextElementSibling.value = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

function conceal(elements = all("[data-revealed]")) {
  for (const element of elements) element.textContent = message("concealed");
}

function showResult(page) {
  one("#notice")?.remove();
  const chosen = new Map(all("[type=file]").map((input) => [input.id, input.files]));
  one("#content").replaceWith(one("#content", page));
  for (const input of all("[type=file]")) input.files = chosen.get(input.id);
  applyConditions();
  numberLines();
  const target = one("#content :is([aria-invalid]:enabled, [role=alert])") ?? one("[data-revealed]") ?? one("#content > :last-child");
  if (target.tabIndex < 0) target.tabIndex = -1;
  target.focus();
  setTimeout(conceal, REVEAL_MS, all("[data-revealed]"));
}

function download(name, blob) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(blob);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 1000);
}

// After a new sign-in in another tab, gives an open form that session's CSRF token.
async function renewToken() {
  const token = one("[name=csrf]", parse(await (await fetch("access/me")).text()));
  if (token) for (const field of all("[name=csrf]")) field.value = token.value;
}

async function submit(form) {
  if (form.getAttribute("aria-busy")) return;
  form.setAttribute("aria-busy", "true");
  showAlert("");
  try {
    await Promise.all(all(".field:not([hidden]) [type=file]", form).map(readFile));
    const response = await fetch(form.getAttribute("action") ?? location.href, {
      method: "POST",
      headers: { "twinkeep-request": "submit" },
      body: new URLSearchParams(new FormData(form)),
    });
    if (response.status === 204) return location.assign(response.headers.get("location"));
    // A file stays chosen only after an error: it may be an unseal share.
    if (response.ok) for (const input of all("[type=file]", form)) input.value = "";
    const attachment = response.headers.get("content-disposition");
    if (attachment) download(attachment.split('"')[1], await response.blob());
    else if (isHtml(response)) showResult(parse(await response.text()));
    else showAlert(await response.text());
    if (response.status === 403 && !isHtml(response)) await renewToken();
  } catch (error) {
    if (!(error instanceof RangeError)) {
      showAlert(message("unconfirmed"));
    }
  }
  form.removeAttribute("aria-busy");
}

// Replaces the parts that changed, and keeps the keyboard focus, open details and the scroll position of tables.
function update(content, fresh) {
  const focused = document.activeElement;
  const twins = () => all(FOCUSABLE, content).filter((other) => other.cloneNode().isEqualNode(focused.cloneNode()));
  const position = twins().indexOf(focused);
  const scrolled = all(".table", content).map((table) => table.scrollLeft);
  const opened = all("[open] > summary", content).map((summary) => summary.textContent);
  for (const summary of all("summary", fresh)) summary.parentElement.open = opened.includes(summary.textContent);
  // A form keeps what the user has entered.
  const form = one("section:has(.form)", content);
  const parts = [...fresh.children].map((part) => (one(".form", part) && form) || part);
  const hasMoved = parts.indexOf(form) !== [...content.children].indexOf(form);
  if (hasMoved || parts.length !== content.children.length) content.replaceChildren(...parts);
  else parts.forEach((part, index) => part.isEqualNode(content.children[index]) || content.children[index].replaceWith(part));
  all(".table", content).forEach((table, index) => (table.scrollLeft = scrolled[index] ?? 0));
  applyConditions();
  if (!focused.isConnected) twins()[position]?.focus({ preventScroll: true });
}

async function poll() {
  const content = one("#content[data-live]");
  if (content && !document.hidden) {
    let problem = "";
    try {
      const options = { headers: { "twinkeep-request": "poll" }, signal: AbortSignal.timeout(POLL_TIMEOUT_MS) };
      const response = await fetch(location.href, options);
      if (response.status === 204) return location.assign(response.headers.get("location"));
      const text = await response.text();
      const fresh = isHtml(response) && one("#content[data-live]", parse(text));
      if (fresh) update(content, fresh);
      else if (response.ok) return location.reload();
      else problem = text;
    } catch {
      problem = message("offline");
    }
    if (problem || content.classList.contains("stale")) showAlert(problem && `${message("stale")} ${problem}`);
    content.classList.toggle("stale", Boolean(problem));
  }
  setTimeout(poll, POLL_MS);
}

// Puts the selected rows into the links of a list's toolbar.
function selectRows({ target }) {
  const [every, rows] = [one("[data-select=all]"), all("[data-select=row]")];
  if (!every) return;
  if (target === every) for (const row of rows) row.checked = every.checked;
  const chosen = rows.filter((row) => row.checked).map((row) => row.value);
  every.checked = chosen.length === rows.length;
  every.indeterminate = !every.checked && chosen.length > 0;
  for (const link of all(".toolbar a:not(.locked)")) {
    const query = new URLSearchParams(link.search);
    query.set("selected", chosen.join(" "));
    link.search = query;
  }
}
addEventListener("change", selectRows);
addEventListener("pageshow", selectRows);

// The policy editor: line numbers, and a preview that follows the form.
const PREVIEW_DELAY_MS = 400;
const editor = { timer: 0, template: "" };

function numberLines() {
  const area = one("#preview") && one("#f-document");
  if (!area) return;
  const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const gutter = one(".gutter") ?? create("pre", { className: "gutter", ariaHidden: "true" });
  const wrong = Number(one("#preview > div").dataset.line);
  const number = (_, index) => create(index + 1 === wrong ? "mark" : "span", { textContent: index + 1 });
  gutter.replaceChildren(...area.value.split("\n", 9999).map(number));
  area.before(gutter);
  area.onscroll = () => (gutter.scrollTop = area.scrollTop);
  area.onscroll();
}

async function previewPolicy() {
  const [{ timer }, area] = [editor, one("#f-document")];
  const body = new URLSearchParams([...new FormData(area.form), ["preview", "on"]]);
  const sent = fetch(location.href, { method: "POST", headers: { "twinkeep-request": "submit" }, body });
  const fresh = one("#preview > div", parse(await sent.then((response) => response.text()).catch(() => "")));
  if (timer !== editor.timer) return;
  if (fresh) one("#preview").replaceChildren(fresh);
  else one("#preview > div").textContent = message("stale");
  numberLines();
}

addEventListener("input", ({ target }) => {
  if (!one("#preview")) return;
  // A template is the start of a document, unless the user has written one.
  const area = one("#f-document");
  if (target.matches("[name=source][value=json]") && ["", editor.template].includes(area.value)) {
    area.value = editor.template = one("#preview > div").dataset.document;
  }
  numberLines();
  clearTimeout(editor.timer);
  editor.timer = setTimeout(previewPolicy, PREVIEW_DELAY_MS);
});
addEventListener("DOMContentLoaded", numberLines);

function signInByLink() {
  if (!one("#link") || !location.hash) return;
  one("#credential").value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  one("#link").submit();
}

document.addEventListener("submit", (event) => {
  if (!event.target.matches("[method=post]:not([data-plain])")) return;
  event.preventDefault();
  submit(event.target);
});

document.addEventListener("change", ({ target }) => {
  applyConditions();
  if (target.matches(".filter :is([name=instance], [name=order])")) target.form.requestSubmit();
});

document.addEventListener("click", async ({ target }) => {
  if (!target.closest(".menu")) one("details.menu")?.removeAttribute("open");
  if (target.closest("#theme")) switchTheme();
  else if (target.matches(".language")) switchLanguage(target.lang);
  else if (target.matches(".more")) target.ariaExpanded = String(target.ariaExpanded !== "true");
  else if (target.dataset.href) location.assign(target.dataset.href);
  else if (target.dataset.file) {
    const text = one("code", target.closest(".code")).textContent;
    download(target.dataset.file, new Blob([text], { type: "application/octet-stream" }));
  } else if (target.matches(".copy")) {
    await navigator.clipboard.writeText(one("code", target.parentElement).textContent);
    target.textContent = message("copied");
    setTimeout(() => (target.textContent = message("copy")), 1500);
  }
});

document.addEventListener("keydown", ({ key }) => key === "Escape" && one("details.menu")?.removeAttribute("open"));
addEventListener("hashchange", signInByLink);
addEventListener("pagehide", () => conceal());
addEventListener("pageshow", ({ persisted }) => persisted && location.reload());
addEventListener("DOMContentLoaded", () => {
  signInByLink();
  applyConditions();
  setTimeout(poll, POLL_MS);
});

// The theme, keyboard shortcuts, search as you type, and the refresh of live elements. Pages work without this script.
// It runs before the body is parsed. A page's own script waits for DOMContentLoaded.
"use strict";

(() => {
  const REFRESH_MS = 5000;
  const TIMEOUT_MS = 20000;
  const SEARCH_DELAY_MS = 200;
  const root = document.documentElement;

  // Storage throws if the browser blocks site data. The theme then lasts for one page.
  try {
    if (localStorage.theme) root.dataset.theme = localStorage.theme;
  } catch {}

  function toggleTheme() {
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const theme = (root.dataset.theme || system) === "dark" ? "light" : "dark";
    root.dataset.theme = theme;
    try {
      localStorage.theme = theme === system ? "" : theme;
    } catch {}
  }

  const liveElements = (page) => [...page.querySelectorAll("[data-live][id]")];

  // On a phone, a row becomes a block whose cells show their headings. Tables with a class have their own layout.
  function labelCells(page) {
    for (const table of page.querySelectorAll("table:not([class])")) {
      const headings = [...table.querySelectorAll("thead th")].map((it) => (it.querySelector(".visually-hidden") ? "" : it.textContent));
      for (const cell of table.querySelectorAll("td")) {
        const isTitle = cell.cellIndex === 0 && !/^\d+$/.test(cell.textContent);
        if (!isTitle && headings[cell.cellIndex]) cell.dataset.label = headings[cell.cellIndex];
        if (!cell.textContent.trim() && !cell.querySelector("progress, svg, input")) cell.classList.add("blank");
      }
      table.className = "stacked";
    }
  }

  function showProblem(text) {
    const banner = document.getElementById("offline");
    if (banner.textContent !== text) banner.textContent = text;
    banner.hidden = !text;
    document.body.classList.toggle("is-stale", Boolean(text));
  }

  // Replacing an element would discard what the user is typing, clicking or selecting in it.
  function isInUse(element) {
    const selection = getSelection();
    const isTyping = element.contains(document.activeElement) && document.activeElement.matches("input, select, textarea");
    return isTyping || element.matches(":active") || (!selection.isCollapsed && element.contains(selection.anchorNode));
  }

  // Keeps the open details, the scroll positions and the keyboard focus.
  function replace(old, fresh) {
    if (!fresh || isInUse(old) || old.isEqualNode(fresh)) return;
    const FOCUSABLE = "a, button, summary";
    const label = (details) => details.id || details.querySelector("summary")?.textContent;
    const open = new Set([...old.querySelectorAll("details[open]")].map(label));
    const scrolled = [...old.querySelectorAll(".table")].map((table) => table.scrollLeft);
    const focused = [...old.querySelectorAll(FOCUSABLE)].indexOf(document.activeElement);
    old.replaceWith(fresh);
    fresh.querySelectorAll("details").forEach((details) => (details.open ||= open.has(label(details))));
    fresh.querySelectorAll(".table").forEach((table, index) => (table.scrollLeft = scrolled[index] || 0));
    fresh.querySelectorAll(FOCUSABLE)[focused]?.focus({ preventScroll: true });
  }

  let latest = 0;

  async function update(headers) {
    const turn = ++latest;
    let response, page;
    try {
      response = await fetch(location.href, { headers, signal: AbortSignal.timeout(TIMEOUT_MS) });
      page = new DOMParser().parseFromString(await response.text(), "text/html");
    } catch {
      if (turn === latest) showProblem("The node that serves this page does not respond. The data below is out of date. Retrying…");
      return;
    }
    if (turn !== latest) return;
    const showsError = Boolean(document.getElementById("error"));
    if (response.status === 401 || response.redirected || (showsError && response.ok)) {
      location.reload();
    } else if (response.ok || showsError) {
      showProblem("");
      labelCells(page);
      for (const old of [...liveElements(document), document.getElementById("missing")]) {
        replace(old, page.getElementById(old.id));
      }
    } else {
      const cause = page.getElementById("error-message")?.textContent || `HTTP status ${response.status}`;
      showProblem(`The data below is out of date: ${cause}`);
    }
  }

  async function keepRefreshing() {
    if (!document.hidden) await update({ "X-Refresh": "1" });
    setTimeout(keepRefreshing, REFRESH_MS);
  }

  const isLive = () => "refreshes" in document.body.dataset && liveElements(document).length > 0;
  let searchTimer;

  document.addEventListener("input", ({ target }) => {
    if (!target.matches("[data-search]") || !isLive()) return;
    clearTimeout(searchTimer);
    searchTimer = setTimeout(() => {
      const query = new URLSearchParams([...new FormData(target.form)].filter(([, value]) => value));
      history.replaceState(null, "", location.pathname + (query.size ? `?${query}` : ""));
      update({});
    }, SEARCH_DELAY_MS);
  });

  // Outside of HTTPS and localhost there is no clipboard API, so the older command copies a selected field.
  async function copy(button) {
    let isCopied = true;
    try {
      await navigator.clipboard.writeText(button.dataset.copy);
    } catch {
      const field = Object.assign(document.createElement("textarea"), { value: button.dataset.copy });
      button.after(field);
      field.select();
      isCopied = document.execCommand("copy");
      if (isCopied) field.remove();
    }
    button.textContent = isCopied ? "Copied" : "Copy it from here";
  }

  document.addEventListener("click", ({ target }) => {
    if (target.closest("[data-theme-toggle]")) toggleTheme();
    if (target.closest("[data-reload]")) location.reload();
    if (target.matches("[data-copy]")) copy(target);
  });

  document.addEventListener("change", ({ target }) => {
    if (target.matches("[data-submit]")) target.form.requestSubmit();
  });

  document.addEventListener("keydown", (event) => {
    const search = document.querySelector("[data-search], input[type=search]");
    const isPlain = !event.ctrlKey && !event.metaKey && !event.target.matches("input, select, textarea");
    if (event.key === "/" && isPlain && search) {
      event.preventDefault();
      search.focus();
      search.select();
    }
  });

  document.addEventListener("DOMContentLoaded", () => {
    labelCells(document);
    document.querySelector("[aria-invalid]")?.focus();
    if (isLive()) setTimeout(keepRefreshing, REFRESH_MS);
  });
})();


// The progress of a search, and the live tail. All HTML comes from the server's templates, which escape it.
document.addEventListener("DOMContentLoaded", () => {
  const MAX_TAIL_ROWS = 500;
  const RECONNECT_MS = 3000;
  const byId = (id) => document.getElementById(id);

  function showError(text) {
    byId("stream-error").textContent = text || "";
    byId("stream-error").hidden = !text;
  }

  function listen(url, handlers) {
    const source = new EventSource(new URL(url, document.baseURI));
    for (const [name, handle] of Object.entries(handlers)) {
      source.addEventListener(name, (event) => handle(event.data && JSON.parse(event.data)));
    }
    return source;
  }

  function search(results) {
    const setRunning = (isRunning) => {
      byId("search-status").hidden = !isRunning;
      results.classList.toggle("is-running", isRunning);
    };
    // Closing the connection stops the scan. The browser would otherwise reconnect and start it again.
    const stop = (error) => {
      source.close();
      setRunning(false);
      showError(error);
    };
    const source = listen(results.dataset.searchEvents, {
      progress: ({ html }) => (results.innerHTML = html),
      done: ({ html }) => {
        results.innerHTML = html;
        stop();
      },
      failed: ({ message }) => stop(message),
      error: () => stop("The search stopped because its connection was lost. Reload the page to run it again."),
    });
    setRunning(true);
    byId("search-cancel").addEventListener("click", () => stop());
    addEventListener("pagehide", () => stop());
  }

  function tail(card) {
    const rows = byId("tail-rows");
    const url = new URL(card.dataset.tailEvents, document.baseURI);
    let source, timer;
    let isPaused = false;

    function showState(text, tone) {
      if (byId("tail-state").textContent !== text) byId("tail-state").textContent = text;
      byId("tail-dot").className = `dot ${tone}`;
      byId("tail-pause").textContent = isPaused ? "Resume" : "Pause";
    }

    function add({ html, after, warning }) {
      if (after) url.searchParams.set("after", after);
      else url.searchParams.delete("after");
      rows.insertAdjacentHTML("afterbegin", html.trim());
      while (rows.children.length > MAX_TAIL_ROWS) rows.lastElementChild.remove();
      byId("tail-empty").hidden = rows.children.length > 0;
      showError(warning);
      showState("Live", "ok pulse");
    }

    function retry(message) {
      source.close();
      showError(message);
      showState("Reconnecting…", "warn");
      timer = setTimeout(update, RECONNECT_MS);
    }

    // A paused or hidden tail holds no connection. It resumes where it stopped.
    function update() {
      source?.close();
      clearTimeout(timer);
      if (isPaused || document.hidden) return showState("Paused", "");
      showState("Connecting…", "");
      source = listen(url, {
        records: add,
        failed: ({ message }) => retry(message),
        error: () => retry("The connection was lost or rejected. If this lasts, reload the page."),
      });
    }

    byId("tail-pause").addEventListener("click", () => {
      isPaused = !isPaused;
      update();
    });
    document.addEventListener("visibilitychange", update);
    card.hidden = false;
    update();
  }

  // Some Windows programs save text as UTF-16, with a byte order mark.
  function decode(name, bytes) {
    const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[new Uint8Array(bytes.slice(0, 2)).join()];
    try {
      return new TextDecoder(encoding, { fatal: true }).decode(bytes);
    } catch {
      throw new Error(`${name} is not valid text. Save it as UTF-8.`);
    }
  }

  // The chosen files go into the form as text. Files past the limit are not read.
  function upload(input) {
    let texts = [];
    input.addEventListener("change", async () => {
      const [files, error, button] = [[...input.files], input.nextElementSibling, input.form.querySelector("button")];
      const limit = Number(input.dataset.upload);
      button.disabled = error.hidden = true;
      try {
        if (files.reduce((sum, file) => sum + file.size, 0) > limit) throw new Error(`The upload is larger than ${limit / 1024} KiB.`);
        texts = await Promise.all(files.map(async (file) => [`file:${file.name}`, decode(file.name, await file.arrayBuffer())]));
      } catch ({ message }) {
        [texts, input.value, error.textContent, error.hidden] = [[], "", message, false];
      }
      button.disabled = false;
    });
    input.form.addEventListener("formdata", ({ formData }) => texts.forEach((field) => formData.append(...field)));
  }

  document.querySelectorAll("[data-upload]").forEach(upload);
  // Empty fields stay out of the URL.
  document.querySelector("form[data-compact]")?.addEventListener("formdata", ({ formData }) => {
    for (const [name, value] of [...formData]) if (!value) formData.delete(name);
  });
  document.querySelectorAll("[data-search-events]").forEach(search);
  document.querySelectorAll("[data-tail-events]").forEach(tail);
});

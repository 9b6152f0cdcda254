
// The SQL page: Ctrl-Enter runs the query, and the page says so until the result has arrived.
(() => {
  const showRunning = (isRunning) => document.querySelector("[data-running]")?.toggleAttribute("hidden", !isRunning);

  document.addEventListener("keydown", (event) => {
    const form = event.target.closest?.("form[data-sql]");
    if (!form || event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    form.requestSubmit();
  });
  document.addEventListener("submit", ({ target }) => showRunning(target.matches("[data-sql]")));
  // The back button restores the page as it was left.
  addEventListener("pageshow", () => showRunning(false));
})();


// Shows times in UTC, as the server writes them, or in the browser's time zone.
document.addEventListener("DOMContentLoaded", () => {
  const toggle = document.querySelector("[data-zone-toggle]");
  if (!toggle) return;
  const TYPED_TIME = /^(\d{4}-\d\d-\d\d)(?:[ T](\d\d:\d\d[:.\d]*))?$/;
  const fields = document.querySelectorAll(".selection :is([name=since], [name=until]), [data-reset] [name=value]");
  let isLocal = false;
  try {
    isLocal = localStorage.zone === "local";
  } catch {}

  const wallClock = (date) => new Date(date - date.getTimezoneOffset() * 60000).toISOString().replace("T", " ");

  function show() {
    for (const time of document.querySelectorAll("time[data-ms]")) {
      const utc = (time.dataset.utc ??= time.textContent);
      if (!utc.includes(":")) continue;
      const start = utc.includes("-") ? 0 : "YYYY-MM-DD ".length;
      const text = isLocal ? wallClock(new Date(Number(time.dataset.ms))).slice(start, start + utc.length) : utc;
      if (time.textContent !== text) time.textContent = text;
    }
  }

  function update() {
    toggle.textContent = isLocal ? "Local times" : "Times in UTC";
    fields.forEach((field) => (field.previousElementSibling.dataset.zone = isLocal ? "local" : "UTC"));
    if (isLocal) fields.forEach((field) => field.value === field.defaultValue && (field.value = withZone(field.value, "Z")));
    show();
  }

  // A time in a URL is in UTC unless it has an offset, so that the link selects the same records for everyone.
  function withZone(text, zone) {
    const [, day, clock = "00:00"] = text.trim().match(TYPED_TIME) || [];
    const minutes = -new Date(`${day}T${clock}`).getTimezoneOffset();
    if (!day || Number.isNaN(minutes)) return text;
    return `${day} ${clock}${zone || (minutes < 0 ? "-" : "+") + new Date(Math.abs(minutes) * 60000).toISOString().slice(11, 16)}`;
  }

  fields[0]?.form.addEventListener("formdata", ({ formData }) => {
    for (const { name, value } of fields) if (isLocal && value) formData.set(name, withZone(value));
  });
  toggle.addEventListener("click", () => {
    isLocal = !isLocal;
    try {
      localStorage.zone = isLocal ? "local" : "";
    } catch {}
    update();
  });
  new MutationObserver(() => isLocal && show()).observe(document.body, { childList: true, subtree: true });
  update();
});

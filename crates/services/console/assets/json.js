
// Turns the server's indented JSON into a tree that folds. It works on the lines, so numbers keep all their digits, and it
// creates only text nodes from them. In a list, the name of a field is a link that adds or removes its column.
(() => {
  const MAX_LINES = 5000;
  const MAX_DEPTH = 64;

  function element(tag, properties, ...children) {
    const created = Object.assign(document.createElement(tag), properties);
    created.append(...children);
    return created;
  }

  function member(name, path) {
    if (!path) return element("span", { className: "member" }, name);
    const url = new URL(location.href);
    const columns = new Set((url.searchParams.get("columns") || "").split(",").map((it) => it.trim()).filter(Boolean));
    const wasShown = columns.delete(path);
    url.searchParams.set("columns", [...columns, ...(wasShown ? [] : [path])].join(","));
    return element("a", { className: "member", href: url, title: wasShown ? "Remove this column" : "Show as a column" }, name);
  }

  // Empty if the grammar of columns cannot express it.
  function pathOf(parent, name) {
    if (!parent.path || /[,\\]/.test(name)) return "";
    if (!name) return parent.summary ? `${parent.path}[*]` : parent.path;
    return /^"[a-z_]\w*"$/i.test(name) ? `${parent.path}.${name.slice(1, -1)}` : `${parent.path}[${name}]`;
  }

  function build(pre) {
    const lines = pre.textContent.split("\n");
    if (pre.classList.contains("json") || lines.length > MAX_LINES) return;
    const open = [{ node: document.createDocumentFragment(), path: pre.dataset.json }];
    for (const line of lines) {
      const [, indent, name = "", value, comma] = line.match(/^( *)(?:("(?:[^"\\]|\\.)*"): )?(.*?)(,?)$/s);
      const parent = open.at(-1);
      const path = pathOf(parent, name);
      const start = name ? [indent, member(name, path), ": "] : [indent];
      if (value === "{" || value === "[") {
        const summary = element("summary", {}, ...start, value);
        const node = parent.node.appendChild(element("details", { open: true }, summary));
        if (open.push({ node, summary, path }) > MAX_DEPTH) return;
      } else {
        const className = value.startsWith('"') ? "string" : /^[-\dtfn]/.test(value) ? "literal" : "";
        parent.node.append(element("div", {}, ...start, element("span", { className }, value), comma));
        if (parent.summary && (value === "}" || value === "]")) open.pop().summary.dataset.end = value + comma;
      }
    }
    pre.classList.add("json");
    pre.replaceChildren(open[0].node);
  }

  // While the page loads, an open element may not have all its text yet.
  const buildVisible = () => document.querySelectorAll(":not(details:not([open])) > [data-json]:not(.json)").forEach(build);
  document.addEventListener("DOMContentLoaded", () => {
    document.addEventListener("toggle", ({ target }) => target.matches(".fold") && buildVisible(), true);
    buildVisible();
  });
})();

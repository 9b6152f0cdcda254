
// Colors folded JSON and schemas. It creates only text nodes and spans from an element's own text.
(() => {
  const MAX_CHARS = 200000;
  const TOKENS = {
    json: /(?<member>"(?:[^"\\]|\\.)*"(?=\s*:))|(?<string>"(?:[^"\\]|\\.)*"?)|(?<literal>-?\d[\d.eE+-]*|\b(?:true|false|null)\b)/g,
    protobuf:
      /(?<muted>\/\/.*|\/\*[^]*?(?:\*\/|$))|(?<string>"(?:[^"\\\n]|\\.)*"?)|(?<literal>\b\d+\b)|(?<member>\b(?:syntax|package|import|option|message|enum|service|rpc|returns|oneof|map|repeated|optional|required|reserved)\b)/g,
  };

  function highlight(element) {
    const [text, tokens] = [element.textContent, TOKENS[element.dataset.syntax]];
    element.classList.add("code");
    if (text.length > MAX_CHARS) return;
    const pieces = document.createDocumentFragment();
    let end = 0;
    for (const match of text.matchAll(tokens)) {
      const className = Object.keys(match.groups).find((name) => match.groups[name]);
      pieces.append(text.slice(end, match.index), Object.assign(document.createElement("span"), { className, textContent: match[0] }));
      end = match.index + match[0].length;
    }
    element.replaceChildren(pieces, text.slice(end));
  }

  // Searches and the live tail add rows later.
  const highlightAll = () => document.querySelectorAll("[data-syntax]:not(.code)").forEach(highlight);
  document.addEventListener("DOMContentLoaded", () => {
    highlightAll();
    new MutationObserver(highlightAll).observe(document.body, { childList: true, subtree: true });
  });
})();

//! The runbooks and the list of conditions. They are embedded, so they describe this version and need no other site.

use askama::Template;
use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd, html};
use serde::Serialize;

use crate::frame::{Context, Error, Outcome, Route};

macro_rules! pages {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../../../../docs/", $path)))),*] };
}

/// Each page's path below `docs`, and its Markdown. The last ones are those to which the runbooks refer most.
const PAGES: &[(&str, &str)] = pages![
    "how-to/replace-a-machine.md",
    "how-to/replace-a-disk.md",
    "how-to/full-disk.md",
    "how-to/bucket-outage.md",
    "how-to/repair-the-quorum.md",
    "how-to/power-cut.md",
    "how-to/restore.md",
    "how-to/rehearse-a-restore.md",
    "how-to/fail-over.md",
    "how-to/fail-back.md",
    "how-to/upgrading.md",
    "how-to/rotate-certificates.md",
    "how-to/lagging-group.md",
    "reference/conditions.md",
    "reference/node-failures.md",
    "reference/troubleshooting.md",
    "how-to/resize-and-restart.md",
];

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/manual", index), Route::get("/manual/{page}", page)]
}

#[derive(Serialize, Template)]
#[template(path = "manual/index.html")]
struct Index {
    version: &'static str,
    pages: Vec<Listed>,
}

#[derive(Serialize)]
struct Listed {
    title: &'static str,
    link: String,
    /// The conditions whose runbook it is.
    names: Vec<&'static str>,
}

#[derive(Serialize, Template)]
#[template(path = "manual/page.html")]
struct Page {
    html: String,
}

/// Lists the embedded pages. A condition is a named problem that a node reports, and its runbook is the page with the
/// remedy.
async fn index(context: Context) -> Outcome {
    let listed = PAGES.iter().map(|(path, markdown)| {
        let names = conditions::table::all().map(|kind| kind.name);
        let names = names.filter(|name| conditions::runbook(name).as_deref() == Some(*path)).collect();
        Listed { title: title(markdown), link: format!("manual/{}", name(path)), names }
    });
    context.page("Runbooks", &Index { version: env!("CARGO_PKG_VERSION"), pages: listed.collect() })
}

async fn page(context: Context) -> Outcome {
    let found = PAGES.iter().find(|(path, _)| name(path) == context.name("page"));
    let (path, markdown) = found.ok_or_else(|| Error::not_found("The console has no such page of the manual."))?;
    context.page(title(markdown), &Page { html: render(path, markdown) })
}

/// The name of a page in the console's URLs: its file name without `.md`.
fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path).trim_end_matches(".md")
}

fn title(markdown: &str) -> &str {
    markdown.lines().next().unwrap_or_default().trim_start_matches("# ")
}

/// The console's link for a path below `docs`, which may have an anchor. `None` if it lacks that page.
pub(crate) fn link(target: &str) -> Option<String> {
    let (path, anchor) = target.split_at(target.find('#').unwrap_or(target.len()));
    PAGES.iter().any(|(known, _)| *known == path).then(|| format!("manual/{}{anchor}", name(path)))
}

/// The target of a link on a page, as a path below `docs`.
fn resolve(page: &str, target: &str) -> String {
    // Every page lies directly in one folder of `docs`, so `../` leads to `docs` itself.
    let folder = page.split('/').next().unwrap_or_default();
    match target.strip_prefix("../") {
        Some(from_docs) => from_docs.to_owned(),
        None if target.starts_with('#') => format!("{page}{target}"),
        None => format!("{folder}/{target}"),
    }
}

/// Renders the Markdown of the page at `path` as HTML. Headings get anchors, and links to embedded pages lead into the
/// console.
fn render(path: &str, markdown: &str) -> String {
    let events: Vec<Event<'_>> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let mut shown = Vec::new();
    // The closing tag that belongs to the open link.
    let mut link_end = "";
    for (index, event) in events.iter().enumerate() {
        // Each arm gives the HTML that replaces the event, unless it pushes the event itself and continues.
        let html: CowStr<'_> = match event {
            Event::Start(Tag::Heading { level, .. }) => format!("<{level} id=\"{}\">", anchor(&events[index..])).into(),
            Event::Code(code) => command(code).into(),
            Event::Start(Tag::Link { dest_url, .. }) => {
                let target = resolve(path, dest_url);
                let start;
                (start, link_end) = match link(&target) {
                    Some(link) => (format!("<a href=\"{}\">", escaped(&link)), "</a>"),
                    None if dest_url.contains("://") => (format!("<a href=\"{}\">", escaped(dest_url)), "</a>"),
                    // The console lacks that page, so a tooltip names the file instead of a link.
                    None => (format!("<abbr title=\"In the manual: docs/{}\">", escaped(&target)), "</abbr>"),
                };
                start.into()
            }
            Event::End(TagEnd::Link) => link_end.into(),
            // A wide table scrolls, and not the page.
            Event::Start(Tag::Table(_)) => {
                shown.extend([Event::Html("<div class=\"table\">".into()), event.clone()]);
                continue;
            }
            Event::End(TagEnd::Table) => {
                shown.push(event.clone());
                "</div>".into()
            }
            _ => {
                shown.push(event.clone());
                continue;
            }
        };
        shown.push(Event::InlineHtml(html));
    }

    let mut text = String::new();
    html::push_html(&mut text, shown.into_iter().map(without_alignment));
    text
}

/// The renderer aligns cells with `style` attributes, which the content security policy forbids.
fn without_alignment(event: Event<'_>) -> Event<'_> {
    match event {
        Event::Start(Tag::Table(_)) => Event::Start(Tag::Table(Vec::new())),
        other => other,
    }
}

/// The anchor of the heading with which these events start, as mdBook makes it.
fn anchor(events: &[Event<'_>]) -> String {
    let mut text = String::new();
    for event in events.iter().take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_)))) {
        if let Event::Text(part) | Event::Code(part) = event {
            text += part;
        }
    }
    let kept = text.chars().filter(|character| character.is_alphanumeric() || "-_ ".contains(*character));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// A remedy as HTML. Its commands stand between backticks, and the paths of runbooks become links.
pub(crate) fn prose(text: &str) -> String {
    let word = |word: &str| {
        // Punctuation after a path stays outside the link.
        let path = word.trim_end_matches([';', ',', '.']);
        match path.strip_prefix("docs/").and_then(|path| PAGES.iter().find(|(known, _)| *known == path)) {
            Some((known, markdown)) => {
                format!("<a href=\"manual/{}\">{}</a>{}", name(known), escaped(title(markdown)), &word[path.len()..])
            }
            None => escaped(word),
        }
    };
    // The pieces alternate between plain text and commands.
    let pieces = text.split('`').enumerate().map(|(index, piece)| match index % 2 {
        0 => piece.split(' ').map(word).collect::<Vec<_>>().join(" "),
        _ => command(piece),
    });
    pieces.collect()
}

/// A browser would otherwise break a line after any hyphen, also inside a flag.
/// So each word of the command gets a span of its own, which the style sheet keeps on one line.
fn command(text: &str) -> String {
    let words = text.split(' ').map(|word| format!("<span class=\"word\">{}</span>", escaped(word)));
    format!("<code>{}</code>", words.collect::<Vec<_>>().join(" "))
}

fn escaped(text: &str) -> String {
    let Ok(escaped) = askama::filters::escape(text, askama::filters::Html);
    escaped.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_has_a_page_and_every_link_has_its_anchor() {
        let rendered: Vec<(&str, String)> = PAGES.iter().map(|(path, text)| (name(path), render(path, text))).collect();
        let of_conditions = conditions::table::all().map(|kind| {
            let page = health::problems::runbook(kind.name).unwrap();
            link(page.strip_prefix("docs/").unwrap()).unwrap()
        });
        let of_pages = rendered.iter().flat_map(|(_, html)| html.split("href=\"").skip(1));
        let of_pages = of_pages.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned()));

        for link in of_conditions.chain(of_pages).filter(|it| !it.contains("://")) {
            let target = link.strip_prefix("manual/").unwrap();
            let (page, anchor) = target.split_once('#').unwrap_or((target, ""));
            let (_, html) = rendered.iter().find(|(name, _)| *name == page).unwrap();
            assert!(anchor.is_empty() || html.contains(&format!("id=\"{anchor}\"")), "{link}");
            assert!(!html.contains(" style="), "{page}");
        }
    }

    #[test]
    fn console_has_every_runbook_of_the_manual() {
        let summary = include_str!("../../../../docs/SUMMARY.md");
        let runbooks = summary.split("\n# ").find(|part| part.starts_with("Runbooks")).unwrap();
        for path in runbooks.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0)) {
            assert!(link(path).is_some(), "{path}");
        }
    }

    #[test]
    fn remedy_links_its_runbook_and_keeps_names_as_text() {
        let html = prose("Stop <b>; run `x --config <i>`, or follow docs/how-to/replace-a-disk.md; done");
        assert!(html.contains("<a href=\"manual/replace-a-disk\">Replace a disk</a>; done"), "{html}");
        assert!(
            html.contains("<span class=\"word\">--config</span>") && !html.contains("<b>") && !html.contains("<i>")
        );
    }
}

//! The docs agree with the key tables. Run with `UPDATE_DOCS=1` to write them again.

#![allow(clippy::disallowed_methods, reason = "a test outside the simulator reads and writes the pages itself")]

use std::path::Path;

use config::service::{Table, console, http, proxy, registry, streams, tables};

/// Compares a page with what `generate` makes of its current text.
fn check(name: &str, generate: impl Fn(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference").join(name);
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    let page = generate(&written);
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        return std::fs::write(&path, &page).expect("the page can be written");
    }
    let difference = page.lines().zip(written.lines()).find(|(table, file)| table != file);
    assert!(
        page == written,
        "docs/reference/{name} is out of date; UPDATE_DOCS=1 writes it again. First difference: {difference:?}"
    );
}

/// Replaces the part of a page that is generated from `src/service/<file>`.
fn with_table(page: &str, file: &str, table: Table) -> String {
    const END: &str = "<!-- End of the generated keys. -->";
    let start = format!("<!-- Generated from crates/base/config/src/service/{file}. -->");
    let (before, rest) = page.split_once(&start).expect("the page marks the start of the table");
    let (_, after) = rest.split_once(END).expect("the page marks the end of the table");
    format!("{before}{start}\n\n{}\n{END}{after}", table.markdown())
}

#[test]
fn configuration_page_is_up_to_date() {
    check("configuration.md", |_| config::markdown());
}

#[test]
fn key_tables_of_the_services_are_up_to_date() {
    check("console.md", |page| with_table(page, "console.rs", console::KEYS));
    check("rest-proxy.md", |page| with_table(page, "proxy.rs", proxy::KEYS));
    check("streams.md", |page| with_table(page, "streams.rs", streams::KEYS));
    check("tables.md", |page| with_table(page, "tables.rs", tables::KEYS));
    check("schema-registry.md", |page| with_table(page, "registry.rs", registry::KEYS));
    check("http-services.md", |page| with_table(page, "http.rs", http::KEYS));
}

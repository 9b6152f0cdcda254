//! Writes a service's table in Markdown, for the service's page under `docs/`.

use super::{Fallback, Table};

impl Table {
    /// The rows as a table, and a paragraph for each group of keys without effect.
    pub fn markdown(&self) -> String {
        let mut text = "| Key | Default | Meaning |\n|---|---|---|\n".to_owned();
        for row in self.rows {
            let default = match row.default {
                Fallback::Is(value) => format!("`{value}`"),
                // The service computes this default, so the table shows a description instead of a value.
                Fallback::Derived(words) => words.to_owned(),
                Fallback::Unset => "unset".to_owned(),
            };
            let aliases = match row.aliases {
                [] => String::new(),
                aliases => format!(" Older name: {}.", list(aliases)),
            };
            // `words` describes the key's meaning and unit.
            text += &format!("| `{}` | {default} | {}{aliases} |\n", row.name, row.words);
        }
        for group in self.ignored {
            text += &format!("\n{}: {}.\n", group.reason, list(group.names));
        }
        text
    }
}

fn list(names: &[&str]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

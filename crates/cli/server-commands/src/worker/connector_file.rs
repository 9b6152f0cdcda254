//! Reads a connector from a JSON or properties file.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::{config_file, input};

/// A connector's file, with keys on top.
#[derive(Debug, Args)]
pub(super) struct ConnectorFile {
    /// The connector: the JSON body of POST /connectors, a flat JSON object, or a properties file; - reads standard input.
    #[arg(required_unless_present = "set")]
    file: Option<PathBuf>,
    /// Set a key of the connector, overriding the file.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
}

impl ConnectorFile {
    /// The connector as `{"name": …, "config": {…}}`.
    pub(super) fn read(&self) -> Result<Value, Failure> {
        let mut connector = self.file.as_deref().map_or_else(|| Ok(json!({ "config": {} })), read)?;
        for (key, value) in config_file::arguments("--set", &self.set)? {
            if key == "name" {
                connector["name"] = value.as_str().into();
            }
            connector["config"][key] = value.into();
        }
        Ok(connector)
    }
}

/// The connector in a file as `{"name": …, "config": {…}}`.
pub(super) fn read(file: &Path) -> Result<Value, Failure> {
    // `secret_bytes` reads standard input for `-`.
    parse(file, &input::secret_bytes(file)?)
}

/// Parses the bytes as JSON if the file's extension or their first character says so, and otherwise as properties.
/// The result has the form `{"name": …, "config": {…}}`, with a null name if the file has none.
fn parse(file: &Path, bytes: &[u8]) -> Result<Value, Failure> {
    let starts_as_object = |text: &str| input::without_comments(text).trim_start().starts_with('{');
    // JSON that is not valid text must fail as JSON. It would pass as properties, which may be ISO 8859-1.
    let is_json = file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"))
        || config::text::decode(bytes)
            .map_or_else(|_| starts_as_object(&String::from_utf8_lossy(bytes)), |text| starts_as_object(&text));
    let document = if is_json {
        input::json(bytes).map_err(|why| Failure::new(why).about(file.display()))?
    } else {
        // `configuration` keeps the last value of a duplicate key, and drops the stray lines of a value that lacks its
        // continuing backslashes. It warns of both.
        let (pairs, mut warnings) = config::Properties::parse(&file.display().to_string(), bytes)?.configuration();
        // A properties file has no trailing comments, so what looks like one is part of the value. That gets a warning
        // too.
        warnings.extend(config::comments_behind_values(&pairs));
        for warning in warnings.iter() {
            terminal::warn(&warning.to_string());
        }
        pairs.into_iter().collect()
    };

    if !document.is_object() {
        return Err(Failure::new("expected a JSON object with the connector's keys").about(file.display()));
    }
    // A flat object is only the configuration, which then also has the name.
    let mut connector = if document["config"].is_object() { document } else { json!({ "config": document }) };
    if connector["name"].is_null() {
        connector["name"] = connector["config"]["name"].clone();
    }
    Ok(connector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_three_forms_give_the_same_connector() {
        let expected = json!({ "name": "a", "config": { "name": "a", "topic": "t" } });
        for text in ["name=a\r\ntopic = t\n", "\u{feff} {\"name\":\"a\",\"topic\":\"t\"}", &expected.to_string()] {
            assert_eq!(parse(Path::new("-"), text.as_bytes()).unwrap(), expected);
        }
        assert_eq!(parse(Path::new("-"), b"// a\n{\"name\":\"a\", /* b */ \"topic\":\"t\"}\x1a").unwrap(), expected);
        assert!(parse(Path::new("-"), b"{\"topic\":\"\xe9\"}").is_err(), "a Windows code page is not guessed");
        assert!(parse(Path::new("c.json"), b"[]").unwrap_err().to_string().starts_with("c.json: expected"));
    }
}

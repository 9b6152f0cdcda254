//! Fills the placeholders of a problem or a remedy. Between backticks, values are quoted for a POSIX shell.
//!
//! An empty value leaves no argument. The value of `{name...}` is several arguments, separated by spaces.

use config::shell_word;

/// Returns the value of a placeholder by its name, if it has one.
type Values<'v> = &'v dyn Fn(&str) -> Option<String>;

/// The suffix of a placeholder whose value is several arguments.
const WORDS: &str = "...";
/// The placeholder for the configuration file. Its value can be the flag `--from-env`, which must stay a flag.
const FILE: &str = "{file}";

/// Fills all placeholders of a template. A placeholder without a value becomes its name in upper case.
pub(crate) fn render(template: &str, values: Values<'_>) -> String {
    // Backticks enclose commands, so the parts alternate between prose and a command, and begin with prose.
    let parts = template.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => fill(part, false, values),
        _ => fill_command(part, values),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// The first command of a template, or an empty text. It is cut out first, because a value can contain a backtick.
pub(crate) fn command(template: &str, values: Values<'_>) -> String {
    fill_command(template.split('`').nth(1).unwrap_or_default(), values)
}

/// Whether a command can lose records or cannot be undone. A reader must see the remedy's text before running it.
pub fn is_last_resort(command: &str) -> bool {
    const WORDS: [&str; 9] =
        ["rm", "delete", "delete-records", "drain", "failover", "format", "--accept-loss", "--truncate", "--unclean"];
    command.split(' ').any(|word| WORDS.contains(&word))
}

/// The names of the placeholders.
pub(crate) fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.trim_end_matches(WORDS)))
}

/// Fills the placeholders of one shell command.
///
/// A name can start with `-`, and must not be taken for a flag. It is joined to its flag with `=`, or moved after `--`.
fn fill_command(template: &str, values: Values<'_>) -> String {
    let mut words: Vec<String> = Vec::new();
    // The positional arguments that go after `--`.
    let mut operands = Vec::new();
    let mut previous = "";
    for word in template.split(' ') {
        let text = fill(word, true, values);
        // A name is a single value, such as a topic or a group, that is never meant as a flag.
        let is_name = word.starts_with('{') && word != FILE && !word.contains(WORDS);
        // `fill` may have put the value in quotes.
        let looks_like_flag = is_name && text.trim_start_matches('\'').starts_with('-');
        // A word after one that starts with `--` is taken for the value of that flag, which `Some` holds. The result
        // is `None` for any other word.
        match words.last_mut().filter(|_| previous.starts_with("--")) {
            _ if text.is_empty() => {}
            Some(flag) if looks_like_flag => *flag += &format!("={text}"),
            // Once one positional argument has moved, the later ones move too, so that they keep their order.
            None if looks_like_flag || is_name && !operands.is_empty() => operands.push(text),
            _ => words.push(text),
        }
        previous = word;
    }
    if !operands.is_empty() {
        words.push("--".to_owned());
    }
    words.extend(operands);
    words.join(" ")
}

/// Replaces each `{name}` with its value. If `is_command`, `shell_word` quotes the values that a shell would interpret.
fn fill(mut template: &str, is_command: bool, values: Values<'_>) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = template.split_once('{')
        && let Some((name, after)) = rest.split_once('}')
    {
        text += before;
        match values(name.trim_end_matches(WORDS)) {
            Some(value) if value.is_empty() => {}
            Some(value) if is_command && name.ends_with(WORDS) => {
                text += &value.split(' ').map(shell_word).collect::<Vec<_>>().join(" ");
            }
            Some(value) if is_command => text += &shell_word(&value),
            Some(value) => text += &value,
            None => text += &name.to_uppercase(),
        }
        template = after;
    }
    text + template
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_quoted_only_in_commands() {
        let values = |name: &str| (name == "group").then(|| "a b".to_owned());
        let template = "stop {group}, then run `vltava groups delete {group} {topic}`";
        assert_eq!(render(template, &values), "stop a b, then run `vltava groups delete 'a b' TOPIC`");
        assert_eq!(command(template, &values), "vltava groups delete 'a b' TOPIC");
        let values = |name: &str| Some(if name == "flags" { "--set a=$b" } else { "" }.to_owned());
        assert_eq!(command("`vltava serve {file} {flags...}`", &values), "vltava serve --set 'a=$b'");
    }

    #[test]
    fn a_name_with_a_leading_hyphen_is_no_flag() {
        let values = |name: &str| {
            let all = [("group", "-a b"), ("topic", "-t"), ("partition", "0"), ("file", "--from-env")];
            all.iter().find(|it| it.0 == name).map(|it| it.1.to_owned())
        };
        for (template, expected) in [
            ("`alter --group {group} --set k={topic}`", "alter --group='-a b' --set k=-t"),
            ("`abort {topic}:{partition} --offset {partition}`", "abort --offset 0 -- -t:0"),
            ("`dismiss {topic} {partition}`", "dismiss -- -t 0"),
            ("`serve {file} --check`", "serve --from-env --check"),
        ] {
            assert_eq!(command(template, &values), expected);
        }
    }

    #[test]
    fn commands_that_lose_data_are_a_last_resort() {
        use crate::table::{mirrors, store};
        let is_risky = |kind: &crate::Kind| is_last_resort(&command(kind.remedy, &|_| None));
        assert!([&store::STORE_LOST, &mirrors::MIRROR_FAILED].into_iter().all(is_risky));
        assert!(![&store::STORE_CATALOG_UNAVAILABLE, &mirrors::MIRROR_PAUSED].into_iter().any(is_risky));
        assert!(is_last_resort("vltava format --config server.properties"));
    }

    proptest! {
        #[test]
        fn a_shell_reads_any_value_back(value in "-?[ -~é\n]{1,12}") {
            // A value that looks like a flag follows `--`, so the last argument is printed.
            let line = command("`last {value}`", &|_| Some(value.clone()));
            let line = format!(r#"last() {{ for word; do :; done; printf %s "$word"; }}; {line}"#);
            let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
            prop_assert_eq!(String::from_utf8(output.stdout).unwrap(), value);
        }
    }
}

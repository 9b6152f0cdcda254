//! Fills the placeholders of a problem or a remedy. Between backticks, values are quoted for a POSIX shell.
//!
//! An empty value leaves no argument. The value of `{name...}` is several arguments, separated by spaces.

type Values<'v> = &'v dyn Fn(&str) -> Option<String>;

const WORDS: &str = "...";

/// A placeholder without a value becomes its name in upper case.
pub(crate) fn render(template: &str, values: Values<'_>) -> String {
    let parts = template.split('`').enumerate().map(|(index, part)| fill(part, index % 2 == 1, values));
    parts.collect::<Vec<_>>().join("`")
}

/// The first command of a template, or an empty text. It is cut out first, because a value can contain a backtick.
pub(crate) fn command(template: &str, values: Values<'_>) -> String {
    fill(template.split('`').nth(1).unwrap_or_default(), true, values)
}

/// The names of the placeholders.
pub(crate) fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0.trim_end_matches(WORDS)))
}

fn fill(mut template: &str, is_command: bool, values: Values<'_>) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = template.split_once('{')
        && let Some((name, after)) = rest.split_once('}')
    {
        text += before;
        match values(name.trim_end_matches(WORDS)) {
            Some(value) if is_command && value.is_empty() => {
                text.truncate(text.strip_suffix(' ').unwrap_or(&text).len())
            }
            Some(value) if is_command && name.ends_with(WORDS) => {
                text += &value.split(' ').map(quoted).collect::<Vec<_>>().join(" ");
            }
            Some(value) if is_command => text += &quoted(&value),
            Some(value) => text += &value,
            None => text += &name.to_uppercase(),
        }
        template = after;
    }
    text + template
}

fn quoted(value: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "_-./:=@%+,".contains(it);
    if !value.is_empty() && value.chars().all(is_plain) {
        value.to_owned()
    } else {
        format!("'{}'", value.replace('\'', r"'\''"))
    }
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

    proptest! {
        #[test]
        fn a_shell_reads_any_value_back(value in "[ -~é\n]{1,12}") {
            let line = command("`printf %s {value}`", &|_| Some(value.clone()));
            let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
            prop_assert_eq!(String::from_utf8(output.stdout).unwrap(), value);
        }
    }
}

//! Strimzi's OAuth options in the environment. Its classes read each option from a Java system property, then from a
//! variable such as `OAUTH_CLIENT_ID`, and only then from the login module. Some of them restrict access.

use std::collections::BTreeMap;

use security::jaas::{LoginModule, OAUTH_LOGIN_MODULE};
use security::strimzi;

use crate::java_options::{self, JavaOptions};

/// Writes the environment's options into the login module of each of Strimzi's classes. Returns whether it has written
/// a `sasl.jaas.config`, so that the caller knows to parse `pairs` again.
pub(crate) fn add(pairs: &mut Vec<(String, String)>) -> bool {
    add_from(pairs, &java_options::variable)
}

/// `add` with `variable` as the lookup of environment variables.
fn add_from(pairs: &mut Vec<(String, String)>, variable: &dyn Fn(&str) -> Option<String>) -> bool {
    let settings: BTreeMap<&str, &str> = pairs.iter().map(|(key, value)| (key.as_str(), value.trim())).collect();
    let mut logins = BTreeMap::new();
    for (key, class) in &settings {
        // Strimzi's classes are two callback handlers: the server's token validator and the client's login. The prefix
        // of a handler's key, such as that of a listener, is also the prefix of its `sasl.jaas.config`.
        let prefix = match *class {
            strimzi::VALIDATOR => key.strip_suffix("sasl.server.callback.handler.class"),
            strimzi::LOGIN => key.strip_suffix("sasl.login.callback.handler.class"),
            _ => None,
        };
        let Some(key) = prefix.map(|prefix| format!("{prefix}sasl.jaas.config")) else { continue };
        let mut modules = match settings.get(key.as_str()) {
            // The code that uses the login module reports an invalid one.
            Some(text) => LoginModule::parse(text).unwrap_or_default(),
            // The options can come from the environment alone, so they get an empty module to go into.
            None => vec![LoginModule { class: OAUTH_LOGIN_MODULE.to_owned(), options: BTreeMap::new() }],
        };
        let options = options(variable);
        // Only a configuration with exactly one login module is changed. The environment's options override its own.
        if let ([module], false) = (modules.as_mut_slice(), options.is_empty()) {
            module.options.extend(options);
            logins.insert(key, module.to_text());
        }
    }

    let has_changed = !logins.is_empty();
    pairs.retain(|(key, _)| !logins.contains_key(key));
    pairs.extend(logins);
    has_changed
}

/// Strimzi's options in the environment. A system property overrides a variable, which may have the option's name in
/// upper case with underscores, or unchanged.
fn options(variable: &dyn Fn(&str) -> Option<String>) -> BTreeMap<String, String> {
    let of = |name: &str| variable(&name.to_uppercase().replace('.', "_")).or_else(|| variable(name));
    let mut options: BTreeMap<_, _> =
        strimzi::option_names().filter_map(|name| Some((name.to_owned(), of(name)?))).collect();
    // The system properties are the `-Dname=value` options in `KAFKA_OPTS` and similar variables. Each comes with the
    // name of its variable, which is not needed here.
    let java = JavaOptions::read(variable);
    let own = java.properties().filter(|(_, name, _)| name.starts_with("oauth."));
    options.extend(own.map(|(_, name, value)| (name.to_owned(), value.to_owned())));
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restriction_is_found_wherever_java_finds_it() {
        for (name, text, expected) in [
            ("JAVA_TOOL_OPTIONS", r#"-Xmx1g "-Doauth.custom.claim.check=@.a == 'x'""#, "@.a == 'x'"),
            ("JDK_JAVA_OPTIONS", r#"-Doauth.custom.claim.check="@.a == 'x'" -Xmx1g"#, "@.a == 'x'"),
            ("_JAVA_OPTIONS", "'-Doauth.custom.claim.check=@.a && @.b'", "@.a && @.b"),
            ("EXTRA_ARGS", "-name kafkaServer -Doauth.custom.claim.check=@.a=='x'", "@.a=='x'"),
        ] {
            let found = options(&|asked| (asked == name).then(|| text.to_owned()));
            assert_eq!(found.get("oauth.custom.claim.check").map(String::as_str), Some(expected), "{name}");
        }
    }

    #[test]
    fn properties_override_variables_and_variables_override_the_module() {
        let variable = |name: &str| match name {
            "OAUTH_CLIENT_ID" | "OAUTH_SCOPE" => Some("variable".to_owned()),
            "KAFKA_OPTS" => Some("-Xmx1g -Doauth.scope=property".to_owned()),
            _ => None,
        };
        let options = |class: &str| {
            let login = "M required oauth.client.id=module oauth.audience=module;";
            let pairs = [("a.sasl.server.callback.handler.class", class), ("a.sasl.jaas.config", login)];
            let mut pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
            add_from(&mut pairs, &variable);
            LoginModule::parse(&pairs[1].1).unwrap().remove(0).options.into_values().collect::<Vec<_>>()
        };
        assert_eq!(options(strimzi::VALIDATOR), ["module", "variable", "property"]);
        assert_eq!(options("another.Class"), ["module", "module"]);
    }
}

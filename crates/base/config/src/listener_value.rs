//! Per-listener values. A key may have a listener's prefix, optionally followed by a SASL mechanism's.

use crate::key::Scope;
use crate::settings::Settings;
use crate::table::find;
use crate::value::{Value, parse};

impl Settings {
    /// The value of a broker key for one listener and, optionally, one SASL mechanism. The prefix
    /// `listener.name.<listener>.<mechanism>.` takes precedence, then `listener.name.<listener>.`, then the plain key.
    /// If none of them is set, the key's default applies. It panics if `name` is not a broker key.
    pub fn listener_value(&self, listener: &str, mechanism: Option<&str>, name: &str) -> Value {
        let listener = listener.to_lowercase();
        // `explicit` returns the text that the configuration has under exactly this name, without any default.
        let of_mechanism = mechanism.and_then(|mechanism| {
            self.explicit(&format!("listener.name.{listener}.{}.{name}", mechanism.to_lowercase()))
        });
        let text = of_mechanism.or_else(|| self.explicit(&format!("listener.name.{listener}.{name}")));
        let key = find(Scope::Broker, name).unwrap_or_else(|| panic!("`{name}` is no broker key"));
        // Invalid values were already rejected when the file was read.
        text.and_then(|text| parse(key, text).ok()).unwrap_or_else(|| self.value(name).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_listener_setting_applies() {
        let key = "connections.max.reauth.ms";
        let mut pairs = Settings::zero_configuration_properties();
        let own = [
            (key, "1"),
            ("listener.name.outside.connections.max.reauth.ms", "2"),
            ("listener.name.outside.scram-sha-256.connections.max.reauth.ms", "3"),
        ];
        pairs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let (settings, _) = Settings::from_properties(&pairs).unwrap();
        let value = |listener, mechanism| settings.listener_value(listener, mechanism, key).int();
        assert_eq!(value("OUTSIDE", Some("SCRAM-SHA-256")), 3);
        assert_eq!((value("OUTSIDE", Some("PLAIN")), value("OUTSIDE", None), value("INSIDE", None)), (2, 2, 1));
    }
}

//! Logins in configurations: `sasl.jaas.config`, and files of logins in sections.
//!
//! A login that is written out parses back to the same value.
#![no_main]

use libfuzzer_sys::fuzz_target;
use security::jaas::{LoginModule, sections};
use security::jwt::{UnsecuredRules, unsecured_token};
use security::sasl::PlainUsers;

fuzz_target!(|data: &[u8]| {
    let Ok(text) = std::str::from_utf8(data) else { return };
    match LoginModule::parse(text) {
        Ok(modules) => modules.iter().for_each(check),
        Err(error) => drop(error.to_string()),
    }
    match sections(text) {
        Ok(sections) => sections.values().flatten().for_each(check),
        Err(error) => drop(error.to_string()),
    }
});

fn check(module: &LoginModule) {
    let again = LoginModule::parse(&module.to_text()).expect("what was written can be read");
    assert_eq!(again, std::slice::from_ref(module));
    let _ = (format!("{module:?}"), PlainUsers::of(module), unsecured_token(&module.options, 0));
    if let Ok(rules) = UnsecuredRules::of(&module.options) {
        let _ = rules.judge("eyJhbGciOiJub25lIn0.e30.", 0);
    }
}

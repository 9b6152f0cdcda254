//! Checks that secrets are compared in constant time by `same_secret`, and never with `==` (CVE-2021-38153).

/// The source files that handle passwords, proofs and derived keys.
const SOURCES: [(&str, &str); 3] = [
    ("plain.rs", include_str!("../src/sasl/plain.rs")),
    ("scram/client.rs", include_str!("../src/sasl/scram/client.rs")),
    ("scram/server.rs", include_str!("../src/sasl/scram/server.rs")),
];
const SECRETS: [&str; 7] = ["password", "proof", "stored_key", "server_key", "client_key", "signature", "nonce"];

/// Whether this line compares the bytes of a secret. Comparing its length is allowed.
fn compares_a_secret(line: &str) -> bool {
    let is_secret = |word: &str| !word.contains("len()") && SECRETS.iter().any(|secret| word.contains(secret));
    let words: Vec<&str> = line.split_whitespace().collect();
    words.windows(3).any(|three| matches!(three[1], "==" | "!=") && (is_secret(three[0]) || is_secret(three[2])))
}

#[test]
fn secrets_are_only_compared_in_constant_time() {
    assert!(compares_a_secret("if last.proof == expected {") && compares_a_secret("a != self.stored_key"));
    assert!(include_str!("../src/sasl/mod.rs").contains("constant_time::verify_slices_are_equal(one, two)"));
    for (name, source) in SOURCES {
        let code = source.split("#[cfg(test)]").next().unwrap_or_default();
        assert!(code.contains("same_secret(&"), "{name} compares secrets");
        let wrong: Vec<&str> = code.lines().filter(|line| compares_a_secret(line)).collect();
        assert!(wrong.is_empty(), "{name}: {wrong:?}");
    }
}

#[test]
fn unknown_user_is_detected_only_after_the_password_check() {
    let (name, source) = SOURCES[2];
    let place = |words: &str| source.find(words).unwrap_or_else(|| panic!("{name} has no `{words}`"));
    assert!(place("self.hash.digest(&client_key)") < place("is_decoy()"));
}

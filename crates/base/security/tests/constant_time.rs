//! Secrets are compared by `same_secret`, which takes as long whatever they are, and nowhere by `==` (CVE-2021-38153).

/// What sees passwords, proofs and the keys that follow from them.
const SOURCES: [(&str, &str); 3] = [
    ("plain.rs", include_str!("../src/sasl/plain.rs")),
    ("scram/client.rs", include_str!("../src/sasl/scram/client.rs")),
    ("scram/server.rs", include_str!("../src/sasl/scram/server.rs")),
];
const SECRETS: [&str; 7] = ["password", "proof", "stored_key", "server_key", "client_key", "signature", "nonce"];

/// Is a secret compared by its bytes in this line? Its length is none.
fn compares_a_secret(line: &str) -> bool {
    let is_secret = |word: &str| !word.contains("len()") && SECRETS.iter().any(|secret| word.contains(secret));
    let words: Vec<&str> = line.split_whitespace().collect();
    words.windows(3).any(|three| matches!(three[1], "==" | "!=") && (is_secret(three[0]) || is_secret(three[2])))
}

#[test]
fn no_secret_is_compared_by_its_bytes() {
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
fn who_does_not_exist_is_found_out_after_all_that_a_wrong_password_takes() {
    let (name, source) = SOURCES[2];
    let place = |words: &str| source.find(words).unwrap_or_else(|| panic!("{name} has no `{words}`"));
    assert!(place("self.hash.digest(&client_key)") < place("is_of_nobody()"));
}

//! A file's path in an error message. Users also paste a key or a token where its path belongs.

/// Random text of this length is taken for a secret.
const SECRET_CHARS: usize = 32;

/// The path, or a placeholder if it looks like a key or a token.
pub fn shown_location(location: &str) -> &str {
    // A long part with upper case, lower case and digits looks like Base64.
    let is_random = |part: &str| {
        let classes = [u8::is_ascii_uppercase, u8::is_ascii_lowercase, u8::is_ascii_digit];
        part.len() >= SECRET_CHARS && classes.iter().all(|class| part.as_bytes().iter().any(class))
    };
    // A PEM block has several lines, and its first and last ones have runs of five hyphens.
    let is_pem = location.contains("-----") || location.contains('\n');
    // `eyJ` is the Base64 of `{"`, with which a JWT's header starts.
    let is_jwt = location.starts_with("eyJ");
    // A long text without a directory or a file extension is taken for a token, whatever its characters.
    let is_opaque = location.len() >= SECRET_CHARS && !location.contains(['/', '.']);
    if is_pem || is_jwt || is_opaque || location.split(['/', '.']).any(is_random) {
        return "[hidden: it looks like a key or a token, but must be a file's path]";
    }
    location
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_shown_and_secrets_are_hidden() {
        for path in ["key.pem", "/tmp/.tmpA1b2C3/key", "/run/0f8fad5b-d9cb-469f-a165-70867728950e/token"] {
            assert_eq!(shown_location(path), path);
        }
        for secret in [
            "-----BEGIN PRIVATE KEY----- AAAA",
            "eyJhbGciOiJub25lIn0.e30.",
            "0f8fad5b-d9cb-469f-a165-70867728950e",
            "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEH/AAAA",
        ] {
            assert!(shown_location(secret).starts_with("[hidden"), "{secret}");
        }
    }
}

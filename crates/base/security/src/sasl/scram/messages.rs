//! The four SCRAM messages. Each is a comma-separated list of `letter=value` attributes, and no value contains a comma.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// The maximum length of a message, in bytes.
const MAX_LENGTH: usize = 8 * 1024;

/// `n,,n=user,r=nonce`.
#[derive(Debug, PartialEq)]
pub(super) struct ClientFirst<'a> {
    /// The GS2 header, which the client repeats in its final message.
    pub gs2_header: &'a str,
    pub authorization_id: String,
    pub user: String,
    pub nonce: &'a str,
    /// The extension `tokenauth=true`: `user` is the id of a delegation token.
    pub by_token: bool,
    /// The message without `gs2_header`.
    pub bare: &'a str,
}

/// `r=nonce,s=salt,i=iterations`.
#[derive(Debug, PartialEq)]
pub(super) struct ServerFirst<'a> {
    pub nonce: &'a str,
    pub salt: Vec<u8>,
    pub iterations: u32,
}

/// `c=binding,r=nonce,p=proof`.
#[derive(Debug, PartialEq)]
pub(super) struct ClientFinal<'a> {
    pub channel_binding: Vec<u8>,
    pub nonce: &'a str,
    pub proof: Vec<u8>,
    /// The message without `,p=…`.
    pub without_proof: &'a str,
}

/// Parses the client-first message. `None` if it is malformed. Its GS2 header (RFC 5801) consists of the first two
/// fields: the channel binding flag, and the user as whom the client wants to act.
pub(super) fn client_first(message: &[u8]) -> Option<ClientFirst<'_>> {
    let text = text(message)?;
    let (flag, rest) = text.split_once(',')?;
    let (authorization_id, bare) = rest.split_once(',')?;
    // `n` and `y` both mean no channel binding. `p=` requests it, which none of these mechanisms supports.
    if !matches!(flag, "n" | "y") {
        return None;
    }
    let authorization_id = authorization_id_of(authorization_id)?;
    let mut attributes = bare.split(',');
    let user = name(attributes.next()?.strip_prefix("n=")?)?;
    let nonce = printable(attributes.next()?.strip_prefix("r=")?)?;
    // The remaining attributes are extensions. Unknown ones are ignored.
    let by_token = attributes.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true"));
    let gs2_header = &text[..text.len() - bare.len()];
    Some(ClientFirst { gs2_header, authorization_id, user, nonce, by_token, bare })
}

/// Parses the authorization id of a GS2 header, which is `a=name` or empty (RFC 5801 §4).
pub(in crate::sasl) fn authorization_id_of(part: &str) -> Option<String> {
    match part {
        "" => Some(String::new()),
        given => name(given.strip_prefix("a=")?),
    }
}

pub(super) fn server_first(message: &[u8]) -> Option<ServerFirst<'_>> {
    let mut attributes = text(message)?.split(',');
    let nonce = printable(attributes.next()?.strip_prefix("r=")?)?;
    let salt = decode(attributes.next()?.strip_prefix("s=")?)?;
    let iterations = attributes.next()?.strip_prefix("i=")?.parse().ok()?;
    Some(ServerFirst { nonce, salt, iterations })
}

pub(super) fn client_final(message: &[u8]) -> Option<ClientFinal<'_>> {
    let (without_proof, proof) = text(message)?.rsplit_once(",p=")?;
    let mut attributes = without_proof.split(',');
    let channel_binding = decode(attributes.next()?.strip_prefix("c=")?)?;
    let nonce = printable(attributes.next()?.strip_prefix("r=")?)?;
    Some(ClientFinal { channel_binding, nonce, proof: decode(proof)?, without_proof })
}

/// The signature of `v=signature`.
pub(super) fn server_final(message: &[u8]) -> Option<Vec<u8>> {
    let first = text(message)?.split(',').next()?;
    decode(first.strip_prefix("v=")?)
}

/// Escapes a user name for a message.
pub(super) fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

pub(super) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// The message as text, unless it is too long, is not UTF-8, or contains NUL.
fn text(message: &[u8]) -> Option<&str> {
    if message.len() > MAX_LENGTH {
        return None;
    }
    std::str::from_utf8(message).ok().filter(|text| !text.contains('\0'))
}

/// The nonce, if it is not empty and has only printable ASCII characters other than the space.
fn printable(nonce: &str) -> Option<&str> {
    (!nonce.is_empty() && nonce.bytes().all(|byte| (0x21..=0x7e).contains(&byte))).then_some(nonce)
}

/// Unescapes a name: `=2C` is a comma and `=3D` is an equals sign. Any other `=` is invalid.
fn name(escaped: &str) -> Option<String> {
    let mut name = String::with_capacity(escaped.len());
    let mut parts = escaped.split('=');
    name.push_str(parts.next()?);
    for part in parts {
        let (character, rest) = match part.get(..2)? {
            "2C" => (',', &part[2..]),
            "3D" => ('=', &part[2..]),
            _ => return None,
        };
        name.push(character);
        name.push_str(rest);
    }
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_names_round_trip() {
        for user in ["alice", "a,b", "a=b", "=2C", "ä,=", "=="] {
            let message = format!("n,,n={},r=x", escaped(user));
            assert_eq!(client_first(message.as_bytes()).unwrap().user, user);
        }
        for wrong in ["n,,n=a=b,r=x", "n,,n=a=2,r=x", "n,,n=,r=x", "n,,n=a=ä,r=x"] {
            assert_eq!(client_first(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn gs2_header_is_kept_verbatim() {
        let first = client_first(b"n,a=bob,n=bob,r=abc,tokenauth=true").unwrap();
        assert_eq!((first.gs2_header, first.bare), ("n,a=bob,", "n=bob,r=abc,tokenauth=true"));
        assert!(first.by_token && first.authorization_id == "bob" && first.nonce == "abc");
    }

    #[test]
    fn malformed_messages_do_not_parse() {
        for wrong in [
            "",
            "n",
            "n,,",
            "p=tls-unique,,n=a,r=b",
            "n,,m=x,n=a,r=b",
            "n,,n=a",
            "n,,n=a,r=",
            "n,,n=a,r=\u{1}",
            "n,b,n=a,r=b",
        ] {
            assert_eq!(client_first(wrong.as_bytes()), None, "{wrong}");
        }
        for wrong in ["", "c=biws,r=a", "c=biws,p=AA==", "c=!,r=a,p=AA==", "r=a,c=biws,p=AA==", "c=biws,r=a,p=A"] {
            assert_eq!(client_final(wrong.as_bytes()), None, "{wrong}");
        }
        for wrong in ["", "r=a", "r=a,s=AA==", "r=a,s=AA==,i=", "r=a,s=AA==,i=-1", "e=unknown-user"] {
            assert_eq!(server_first(wrong.as_bytes()), None, "{wrong}");
        }
        assert_eq!(client_first(&[b'n'; MAX_LENGTH + 1]), None);
    }
}

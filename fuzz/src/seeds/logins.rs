//! Seeds for authentication and its configuration: SASL exchanges, login modules, key stores and name patterns.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fuzz::login::{HASHES, PASSWORD, USER, credential, judge, server};
use fuzz::{pem, put_piece, tokens};
use security::sasl::{ScramClient, Step};

use crate::messages::Seed;

/// The token of RFC 7515, A.3. Its signature is valid, but it lacks required claims.
const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
const PLAIN: u8 = 2;
const BEARER: u8 = 3;
/// From this first byte on, the input goes to the client.
const CLIENT: u8 = 0x80;

const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

fn pieces(choice: u8, pieces: &[&[u8]]) -> Vec<u8> {
    let mut seed = vec![choice];
    pieces.iter().for_each(|piece| put_piece(&mut seed, piece));
    seed
}

/// A valid exchange for each mechanism, and a few invalid ones.
pub fn sasl() -> Vec<Seed> {
    let bearer = format!("n,,\x01auth=Bearer {TOKEN}\x01traceId=1\x01\x01");
    let mut seeds = vec![
        ("plain".to_owned(), pieces(PLAIN, &[format!("\0{USER}\0{PASSWORD}").as_bytes()])),
        ("plain-for-another".to_owned(), pieces(PLAIN, &[format!("admin\0{USER}\0{PASSWORD}").as_bytes()])),
        ("bearer".to_owned(), pieces(BEARER, &[bearer.as_bytes(), b"\x01"])),
        ("scram-by-token".to_owned(), pieces(0, &[b"n,a=x=2Cy,n=x=2Cy,r=abc,tokenauth=true", b"c=biws,r=abc,p=AAAA"])),
    ];
    let claims = br#"{"iss":"joe","aud":["a","kafka"],"sub":"alice","scope":"read write","iat":1300815000,"nbf":1300815000.5,"exp":1300819380}"#;
    for algorithm in ["ES256", "none"] {
        let header = format!(r#"{{"alg":"{algorithm}","typ":"JWT"}}"#);
        seeds.push((
            format!("claims-{algorithm}"),
            [&pieces(tokens::CLAIMS, &[header.as_bytes()])[..], claims].concat(),
        ));
    }
    for (mechanism, hash) in (0..).zip(HASHES) {
        let mut client = ScramClient::new(hash, USER, PASSWORD, "of-the-client");
        let (mut server, first) = (server(mechanism), client.first());
        let Ok(Step::Challenge(challenge)) = server.respond(&first, credential, judge) else { panic!("no challenge") };
        if mechanism == 0 {
            let keys = br#"{"keys":[{"kty":"RSA","use":"sig","kid":"a","n":"AQAB","e":"AQAB"}]}"#;
            let said = [&pieces(CLIENT, &[&challenge, b"v=AAAA"])[..], keys].concat();
            seeds.push(("challenge".to_owned(), said));
        }
        let last = client.prove(&challenge).expect("a challenge");
        seeds.push((format!("scram-{mechanism}"), pieces(mechanism, &[&first, &last])));
    }
    seeds
}

/// A line from Kafka's documentation, a file, and every feature of the syntax.
pub fn jaas() -> Vec<Seed> {
    let line = format!("{MODULE} required username=\"admin\" password=\"a-secret\" user_admin=\"a-secret\";");
    let file = format!(
        "// A comment.\nKafkaServer {{\n    {line}\n}};\nsasl_ssl.KafkaServer {{ a.B optional debug=true; }};\n"
    );
    let syntax =
        r#"a.B REQUIRED /* no */ a='it\'s' b="\"\\\n\t" unsecuredValidatorAllowableClockSkewMs=5; c.D sufficient;"#;
    vec![
        ("line".to_owned(), line.into_bytes()),
        ("file".to_owned(), file.into_bytes()),
        ("syntax".to_owned(), syntax.into()),
    ]
}

/// Stores that Java's keytool and OpenSSL have written. The first byte selects how a store is opened.
pub fn stores() -> Vec<Seed> {
    macro_rules! data {
        ($file:literal) => {
            &include_bytes!(concat!("../../../crates/base/tls/tests/data/", $file))[..]
        };
    }
    let (certificate, key, old_key) =
        (data!("version-1.pem"), data!("protected-key.pem"), data!("protected-key-3des.pem"));
    let open = tls::store::identity_of_pem(key, certificate, Some("secret")).expect("a key").key;
    let modern =
        tls::store::identity(data!("keys.p12"), tls::StoreKind::Java, Some("store-secret"), None).expect("a key");
    let sections = |certificate: &[u8], label: u8, key: &[u8]| {
        [vec![pem::IN_SECTIONS], pieces(0, &[certificate]), pieces(label, &[key])].concat()
    };
    let whole = sections(&modern.chain[0], 1, modern.key.secret_der());
    let seeds = [
        ("keys.p12", [&[3], data!("keys.p12")].concat()),
        ("open.p12", [&[1], data!("open.p12")].concat()),
        ("keys.jks", [&[1], data!("keys.jks")].concat()),
        ("trust.p12", [&[7], data!("trust.p12")].concat()),
        ("trust.jks", [&[5], data!("trust.jks")].concat()),
        ("protected-key.pem", [&[0], certificate, key].concat()),
        ("open-key.pem", [&[0], pem::text(fuzz::Input(&whole[1..])).as_bytes()].concat()),
        ("sections", whole),
        ("sections-version-1", sections(&der(certificate), 1, open.secret_der())),
        ("sections-aes", sections(&der(certificate), 2, &der(key))),
        ("sections-3des", sections(&der(certificate), 2, &der(old_key))),
    ];
    seeds.into_iter().map(|(name, seed)| (name.to_owned(), seed)).collect()
}

/// The DER bytes of a PEM text with one section.
fn der(text: &[u8]) -> Vec<u8> {
    let body: String = String::from_utf8_lossy(text).lines().filter(|line| !line.starts_with('-')).collect();
    STANDARD.decode(body).expect("base64")
}

/// Patterns of topics and of subjects, with a subject behind them.
pub fn patterns() -> Vec<Seed> {
    let subject = "CN=alice,OU=sales,O=Example,C=CZ";
    let patterns = [
        ("topics", "logs-.*|old[._]logs\\.\\d+"),
        ("slow", "(a+)+$"),
        ("large", "((a{99}){99}){99}"),
        ("subject", "^CN=(.*?),OU=(?i:SALES).*$"),
        ("rules", "RULE:^CN=(.*?),.*$/$1@$2/L, DEFAULT"),
    ];
    let seed = |pattern: &str| [&pieces(0, &[pattern.as_bytes()])[1..], subject.as_bytes()].concat();
    patterns.into_iter().map(|(name, pattern)| (name.to_owned(), seed(pattern))).collect()
}

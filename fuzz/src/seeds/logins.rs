//! What is said at logins, and what configurations say of them: mechanisms, login modules, stores, patterns of names.

use fuzz::login::{HASHES, PASSWORD, USER, credential, judge, server};
use fuzz::put_piece;
use security::sasl::{ScramClient, Step};

use crate::messages::Seed;

/// The token of RFC 7515, A.3: it is signed as it should be, and says too little.
const TOKEN: &str = "eyJhbGciOiJFUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
const PLAIN: u8 = 2;
const BEARER: u8 = 3;
/// From here on it is the client that listens.
const CLIENT: u8 = 0x80;

const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

fn pieces(choice: u8, pieces: &[&[u8]]) -> Vec<u8> {
    let mut seed = vec![choice];
    pieces.iter().for_each(|piece| put_piece(&mut seed, piece));
    seed
}

/// Each mechanism as it should be, and a few that are not.
pub fn sasl() -> Vec<Seed> {
    let bearer = format!("n,,\x01auth=Bearer {TOKEN}\x01traceId=1\x01\x01");
    let mut seeds = vec![
        ("plain".to_owned(), pieces(PLAIN, &[format!("\0{USER}\0{PASSWORD}").as_bytes()])),
        ("plain-for-another".to_owned(), pieces(PLAIN, &[format!("admin\0{USER}\0{PASSWORD}").as_bytes()])),
        ("bearer".to_owned(), pieces(BEARER, &[bearer.as_bytes(), b"\x01"])),
        ("scram-by-token".to_owned(), pieces(0, &[b"n,a=x=2Cy,n=x=2Cy,r=abc,tokenauth=true", b"c=biws,r=abc,p=AAAA"])),
    ];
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

/// A line as Kafka's documentation has it, a file, and everything that the syntax knows.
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

/// What Java's keytool and OpenSSL have written. The first byte says how it is opened.
pub fn stores() -> Vec<Seed> {
    macro_rules! store {
        ($choice:literal, $file:literal) => {
            (
                $file.to_owned(),
                [&[$choice][..], include_bytes!(concat!("../../../crates/tls/tests/data/", $file))].concat(),
            )
        };
    }
    vec![
        store!(3, "keys.p12"),
        store!(1, "keys.jks"),
        store!(7, "trust.p12"),
        store!(5, "trust.jks"),
        store!(0, "protected-key.pem"),
    ]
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

//! A node with an identity accepts `O=vltava-system` only in a certificate from its own CA.

use std::path::Path;

use conditions::Listing;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use runtime::Disk;
use security::sasl::{ScramHash, bearer_token};
use testkit::{Authority, Client, TestBroker, wait_until};
use wire::{AlterUserScramCredentialsRequest, DescribeActivityRequest, SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::authentication::{scram, upsertion};

const RESERVED: &str = "CN=node,O=vltava-system";
const IDENTITY: (&str, &str) = ("vltava.identity.dir", "/identity");

type Ca = CertifiedIssuer<'static, KeyPair>;

/// All CAs have one name, so only their signatures tell them apart.
fn new_ca() -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a certificate")
}

fn issue(ca: &Ca, organization: &str) -> (String, String) {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, organization);
    params.distinguished_name.push(DnType::CommonName, "node");
    (key.serialize_pem(), params.signed_by(&key, ca).expect("a certificate").pem())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_trusted_ca_cannot_issue_a_reserved_name() {
    let [own, company] = [new_ca(), new_ca()];
    let servers = Authority::default();
    let (key, chain) = servers.issue("localhost");
    let disk = Disk::memory();
    disk.create_dir_all(Path::new("/identity")).unwrap();
    disk.write_replacing(Path::new("/identity/ca.pem"), own.pem().as_bytes()).unwrap();
    disk.write_replacing(Path::new("/identity/both.pem"), (own.pem() + &company.pem()).as_bytes()).unwrap();
    let set = [
        IDENTITY,
        ("listeners", "PLAINTEXT://127.0.0.1:0,OWN://127.0.0.1:0,BOTH://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OWN:SSL,BOTH:SSL,CONTROLLER:PLAINTEXT"),
        ("ssl.client.auth", "required"),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.key", key.as_str()),
        ("ssl.keystore.certificate.chain", chain.as_str()),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.location", "/identity/ca.pem"),
        ("listener.name.both.ssl.truststore.location", "/identity/both.pem"),
        ("listener.name.both.ssl.principal.mapping.rules", "RULE:^CN=(.*),O=mapped$/CN=$1,O=vltava-system/,DEFAULT"),
    ];
    let broker = TestBroker::on(disk, &set).await;

    let mut request = DescribeActivityRequest::default();
    request.set_wants_principal(true);
    for (listener, ca, organization, expected) in [
        ("OWN", &own, "vltava-system", Some(RESERVED)),
        ("BOTH", &own, "vltava-system", Some(RESERVED)),
        ("BOTH", &company, "shop", Some("CN=node,O=shop")),
        ("BOTH", &company, "vltava-system", None),
        ("BOTH", &company, "mapped", None),
    ] {
        let config = servers.client_with(Some(issue(ca, organization)));
        let mut client = Client::connect_tls(broker.address_of(listener), config).await.unwrap();
        let response = client.try_ask(0, &request).await.ok();
        let name = response.as_ref().and_then(|response| response.principal()?.strip_prefix("User:"));
        assert_eq!(name, expected, "O={organization} on {listener}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_sasl_mechanism_gives_a_reserved_name_on_a_node_with_an_identity() {
    testkit::simulate();
    let unsigned = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.\
                    OAuthBearerUnsecuredValidatorCallbackHandler";
    for has_identity in [false, true] {
        let mut set = vec![
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512,OAUTHBEARER"),
            ("listener.name.sasl_plaintext.oauthbearer.sasl.server.callback.handler.class", unsigned),
        ];
        set.extend(has_identity.then_some(IDENTITY));
        let broker = TestBroker::secured_with(&set).await;
        let mut admin = Client::login(broker.sasl_address(), "admin").await;
        let upsertions = vec![upsertion(RESERVED, ScramHash::Sha512, "secret")];
        let created = admin.ask(0, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }).await;
        assert_eq!(created.results[0].error_code, 0);

        let mut client = Client::connect(broker.sasl_address()).await;
        let by_password = scram(&mut client, "SCRAM-SHA-512", RESERVED, "secret").await;

        let mut client = Client::connect(broker.sasl_address()).await;
        assert_eq!(client.ask(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }).await.error_code, 0);
        let auth_bytes = bearer_token(&unsigned_token(), &[].into()).unwrap().into();
        let by_token = client.ask(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).await;

        for response in [by_password, by_token] {
            let is_rejected = response.error_message.as_ref().is_some_and(|message| message.contains("are reserved"));
            assert_eq!([is_rejected, response.error_code != 0], [has_identity; 2], "{response:?}");
        }
        if has_identity {
            let mut request = DescribeActivityRequest::default();
            request.set_conditions_filter("{}");
            let list = async || {
                serde_json::from_str::<Listing>(admin.ask(0, &request).await.conditions().unwrap()).unwrap().conditions
            };
            let found = wait_until("the user is reported", list, |all| {
                all.iter().any(|condition| condition.name == "reserved-user-name")
            });
            let command = format!("vltava users delete {}", config::shell_word(RESERVED));
            assert!(found.await.iter().any(|condition| condition.command == command));
        }
        broker.stop().await;
    }
}

fn unsigned_token() -> String {
    use base64::Engine;
    let encode = |json: &str| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json);
    let claims = serde_json::json!({ "sub": RESERVED, "iat": 1, "exp": 99_999_999_999_u64 });
    format!("{}.{}.", encode(r#"{"alg":"none"}"#), encode(&claims.to_string()))
}

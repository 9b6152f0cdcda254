//! Mistakes in the settings of logins and group ACLs: each is reported, and no secret is shown.

use security::sasl::bearer_token;
use serde_json::{Value, json};
use testkit::{AUDIENCE, Client, ISSUER, IdentityProvider};
use wire::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::Operator;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_denials_that_cannot_apply_are_reported() {
    let provider = IdentityProvider::start().await;
    let set = [("allow.everyone.if.no.acl.found", "true"), ("vltava.acl.groups.claim", "realm.groups")];
    let broker = provider.broker(&set).await;
    let operator = Operator::of(broker.address());
    let deny = |principal: &str| {
        operator.run(&format!("vltava acls add --principal '{principal}' --operation write --topic t --deny"))
    };
    assert!(deny("group:guests").contains("Warning: group:guests does not match Group:guests"));
    assert!(!deny("Group:guests").contains("Warning"));
    let explain = "vltava acls explain --principal User:a --member-of Group:guests --operation write --topic t";
    assert!(operator.run(explain).contains("denied by Group:guests"));
    assert!(!deny("Group:*").contains("Warning"));
    assert!(operator.run(&explain.replace("guests", "staff")).contains("denied by Group:*"));

    let authenticate = async |realm: Value| {
        let claims = json!({
            "iss": ISSUER, "aud": AUDIENCE, "sub": "alice", "iat": 1, "exp": 99_999_999_999_u64, "realm": realm,
        });
        let auth_bytes = bearer_token(&provider.key().sign(&claims.to_string()), &[].into()).unwrap().into();
        let mut client = Client::connect(broker.sasl_address()).await;
        assert_eq!(client.ask(1, &SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }).await.error_code, 0);
        let response = client.ask(2, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).await;
        assert!(response.error_code == 0 && response.auth_bytes.is_empty(), "{response:?}");
    };
    authenticate(json!({ "roles": ["guests"] })).await;
    let condition = operator.wait_for("group-denials-ignored").await;
    assert!(condition["cause"].as_str().unwrap().contains("no token"), "{condition}");
    authenticate(json!({ "groups": ["guests"] })).await;
    operator.wait_until_cleared("group-denials-ignored").await;
}

/// The error of a command with these client properties. `ADDRESS` in them is a port that never responds.
fn error_with(properties: &str) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), properties.replace("ADDRESS", &address)).unwrap();
    let timeout_ms = testkit::DEADLINE.as_millis();
    let output = Operator::of(&address).try_run(&format!(
        "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=key AWS_REGION=eu-west-1 AWS_ENDPOINT_URL_STS=http://{address} \
         vltava topics list --timeout-ms {timeout_ms} --command-config {}",
        file.path().display()
    ));
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn secret_in_place_of_a_path_is_not_printed() {
    const OAUTH: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;\n\
        sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler\n\
        sasl.oauthbearer.token.endpoint.url=http://ADDRESS/token\nsasl.oauthbearer.assertion.claim.iss=orders";
    const PEM: &str = r"-----BEGIN PRIVATE KEY-----\nSECRET\n-----END PRIVATE KEY-----";
    for properties in [
        format!("{OAUTH}\nsasl.oauthbearer.assertion.private.key.file={PEM}"),
        format!("{OAUTH}\nsasl.oauthbearer.assertion.file=eyJhbGciOiJSUzI1NiJ9.e30.SECRET"),
        format!("security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={PEM}"),
    ] {
        let error = error_with(&properties);
        assert!(error.contains("must be a file's path") && !error.contains("SECRET"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn misspelled_iam_option_is_rejected() {
    for (option, remedy) in [("awsRoleARN", "use awsRoleArn"), ("roleArn", "remove it")] {
        let error = error_with(&format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=AWS_MSK_IAM\n\
             sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required {option}=role;"
        ));
        assert!(error.contains(&format!("{option} is unknown: {remedy}")), "{error}");
    }
}

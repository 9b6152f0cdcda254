//! The roles of the services, and the commands that reach them with the profile's login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::{ClosedPort, free_port, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{Background, Site};

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]}"#;

impl Site {
    /// Starts `vltava NAME serve` with an HTTPS listener and these keys. Returns its URL too.
    fn serve(&self, name: &str, keys: &str) -> (String, Background) {
        let (url, root) = (format!("https://127.0.0.1:{}", free_port()), self.directory.path().display());
        let https = format!(
            "listeners={url}\nlisteners.https.ssl.keystore.type=PEM\n\
             listeners.https.ssl.keystore.location={root}/certs/server.pem\n"
        );
        self.write(&format!("{name}.properties"), &format!("{https}{keys}"));
        (url, self.spawn(&format!("vltava {name} serve {name}.properties --log warn")))
    }

    /// A worker whose connectors have a principal of their own, and which is the profile's second one.
    pub(super) async fn start_worker(&self) -> (String, Background) {
        self.run("vltava acls add --principal User:connect --role connect");
        self.run("vltava acls add --principal User:connectors --role connectors && mkdir files");
        let clients = ["producer.", "consumer.", "admin."].map(|client| self.login("connectors", client)).concat();
        let keys = format!(
            "{}{clients}group.id=vltava-connect\nexactly.once.source.support=enabled\noffset.storage.partitions=1\n\
             status.storage.partitions=1\nkey.converter=StringConverter\nvalue.converter=StringConverter\n\
             vltava.allowed.directories={}/files\nvltava.task.restart.max.attempts=0\nsession.timeout.ms=60000\n",
            self.login("connect", ""),
            self.directory.path().display(),
        );
        let (url, worker) = self.serve("connect", &keys);
        let closed = ClosedPort::bind();
        self.run(&format!("vltava profile set site --connect-url https://{closed},{url}"));
        self.wait_for("vltava connect list --json", "connectors").await;
        self.run(&format!("vltava profile set site --connect-url {url}"));
        (url, worker)
    }

    /// Pastes the grant that a denied line prints, and waits until the service has reloaded the ACLs. Returns the grant.
    async fn paste_grant(&self, line: &str) -> String {
        let errors = self.fail(line);
        let prefix = "vltava acls add --principal User:shop --operation ";
        let grant = errors.split('`').find_map(|it| it.strip_prefix(prefix)).unwrap_or_else(|| panic!("{errors}"));
        self.run(&format!("{prefix}{grant}"));
        self.wait_for(&format!("{line} && echo allowed"), "allowed").await;
        grant.to_owned()
    }

    /// Waits for the failure of a connector's task, and pastes each command of its cause and its remedy. Returns the grant.
    pub(super) async fn paste_remedy(&self, connector: &str) -> String {
        let listed = self.wait_for("vltava cluster conditions --name task-failed --json", connector).await;
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let mut conditions = listed["conditions"].as_array().unwrap().iter();
        let condition = conditions.find(|condition| condition["subject"]["connector"] == connector).unwrap();
        let grant = condition["cause"].as_str().unwrap().split('`').nth(1).unwrap();
        self.wait_for(&format!("vltava connect status {connector} --json"), grant).await;
        self.run(grant);
        for command in condition["remedy"].as_str().unwrap().split('`').skip(1).step_by(2) {
            self.run(command);
        }
        grant.to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_tasks_run_after_their_remedies_are_pasted() {
    let site = Site::start().await;
    let (_, _worker) = site.start_worker().await;
    let files = site.directory.path().join("files").display().to_string();
    site.run("vltava topics create lines && echo first > files/in");
    let create = "vltava connect create --set connector.class=FileStream";
    site.run(&format!("{create}Source --set name=reading --set topic=lines --set file={files}/in"));
    site.run(&format!("{create}Sink --set name=writing --set topics=lines --set file={files}/out"));

    let grant = "vltava acls add --principal User:connectors --operation";
    assert_eq!(site.paste_remedy("writing").await, format!("{grant} read --topic lines"));
    assert_eq!(site.paste_remedy("reading").await, format!("{grant} write --topic lines"));
    site.wait_for("cat files/out", "first").await;

    site.run("vltava connect stop writing");
    site.wait_for("vltava connect offsets writing --reset", "no offsets").await;
    assert!(site.run("vltava export").contains("kind: KafkaConnector"));
    site.fail("as connectors vltava consume connect-configs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_goes_only_to_an_https_origin_of_its_own_profile() {
    let site = Site::start().await;
    let (url, _worker) = site.start_worker().await;
    let connector = "{apiVersion: kafka.strimzi.io/v1, kind: KafkaConnector, metadata: {name: copy}, \
                     spec: {class: FileStreamSink, state: stopped, config: {topics: t}}}";
    site.write("copy.yaml", connector);
    site.run("vltava apply -f copy.yaml");
    site.run(&format!("vltava connect status copy --url {url}"));

    // The variables replace the profile's login, and an explicit one replaces theirs.
    assert_eq!(site.run("as shop vltava connect list"), "There are no connectors, or none that you may describe.\n");
    site.run("echo admin-secret > password");
    for prefix in ["http-", ""] {
        let line = format!("as shop vltava connect list --{prefix}user admin --{prefix}password-file password");
        assert!(site.run(&line).contains("copy"));
    }
    assert!(site.run("as shop vltava export --connect-user admin --connect-password-file password").contains("copy"));

    // The same worker under another name is another origin. With its CA, it shows that no login arrives.
    let other = url.replace("127.0.0.1", "localhost");
    site.write("other.properties", &format!("connect.url={other}"));
    for line in [
        format!("vltava connect list --url {other}"),
        format!("VLTAVA_CONNECT_URL={other} vltava connect list"),
        "vltava connect list --profile site --command-config other.properties".to_owned(),
        format!("vltava export --connect-url {other}"),
        format!("vltava export -X connect.url={other}"),
    ] {
        assert!(site.fail(&line).contains("certificate"), "{line}");
        let errors = site.fail(&format!("{line} --http-ca-file certs/ca.pem"));
        assert!(errors.contains("requires authentication") || errors.contains("401"), "{line}: {errors}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registry_and_tables_work_with_their_roles_and_the_profile() {
    let site = Site::start().await;
    site.run("vltava acls add --principal User:registry --role registry");
    site.run("vltava acls add --principal User:tables --role tables --topic '*'");
    let (registry, _registry) = site.serve("registry", &site.login("registry", "kafkastore."));
    let root = site.directory.path().display();
    let keys = format!(
        "{}store.url=file://{root}/lake\nstate.dir={root}/state\ntable.commit.interval.ms=1000\ntopics=.*\n\
         schema.registry.url={registry}\nschema.registry.basic.auth.user.info=tables:tables-secret\n\
         schema.registry.ssl.truststore.type=PEM\nschema.registry.ssl.truststore.location={root}/certs/ca.pem\n",
        site.login("tables", "")
    );
    let (tables, _tables) = site.serve("tables", &keys);
    site.run(&format!("vltava profile set site --registry {registry} --tables-url {tables}"));
    site.write("order.avsc", SCHEMA);

    // Without SASL_INHERIT, a profile means what it did: the registry gets neither the CA nor the login.
    let with_ca = "vltava schemas list -X schema.registry.ssl.ca.location=certs/ca.pem";
    site.wait_for(&format!("{with_ca} 2>&1"), "401").await;
    site.run("vltava profile set site -X basic.auth.credentials.source=SASL_INHERIT");
    assert!(site.run("vltava profile show").contains(&tables));
    site.wait_for("vltava schemas register orders-value order.avsc", "orders-value").await;
    let granted = site.paste_grant("as shop vltava schemas register orders-value order.avsc").await;
    assert_eq!(granted, "write --topic orders");
    site.run(&format!("vltava schemas list --registry {registry}"));
    let other = registry.replace("127.0.0.1", "localhost");
    site.wait_for(&format!("{with_ca} --registry {other} 2>&1"), "401").await;

    site.run(r#"vltava topics create orders && echo '{"id": 7}' | vltava produce orders --subject orders-value"#);
    site.wait_for("vltava tables describe orders --json", "\"rows\": 1").await;
    assert_eq!(site.paste_grant("as shop vltava tables resume orders").await, "alter --topic orders");
    site.fail("as tables vltava consume _schemas");
    let listed = site.run("vltava tables list");
    assert_eq!(listed.lines().count(), 2, "{listed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_joins_its_group_with_its_role() {
    let site = Site::start().await;
    site.run("vltava acls add --principal User:proxy --role proxy");
    let (servers, address) = (site.node.address_of("SASL_SSL"), format!("127.0.0.1:{}", free_port()));
    let keys = format!("listeners=http://{address}\nbootstrap.servers={servers}\npeer.secret={}\n", "s".repeat(32));
    site.write("proxy.properties", &format!("{keys}{}", site.login("proxy", "client.")));
    let _proxy = site.spawn("vltava proxy serve proxy.properties --log warn");

    // A proxy joins when it gets its first consumer instance.
    let login = STANDARD.encode("admin:admin-secret");
    let request = format!("POST /consumers/g HTTP/1.1\r\nAuthorization: Basic {login}\r\nConnection: close\r\n\r\n");
    let create = async || {
        let mut response = String::new();
        if let Ok(mut socket) = TcpStream::connect(&address).await {
            socket.write_all(request.as_bytes()).await.unwrap();
            socket.read_to_string(&mut response).await.unwrap();
        }
        response
    };
    wait_until("an instance is created", create, |response| response.starts_with("HTTP/1.1 200")).await;
    site.wait_for("vltava groups describe vltava-proxy", "Stable").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_says_that_it_could_not_look_for_sinks() {
    // This worker completes the snapshot, and denies every other request.
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let worker = tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let length = socket.read(&mut request).await.unwrap();
            let queue = r#"{"outcomes": [{"signal": "s", "rows": 1, "topics": ["t"]}]}"#;
            let (status, body) = match String::from_utf8_lossy(&request[..length]).split(' ').nth(1) {
                Some("/connectors/c/signals") => (200, json!({"id": "s"})),
                Some("/connectors/c/offsets") => {
                    (200, json!({"offsets": [{"offset": {"vltava_incremental_snapshot": queue}}]}))
                }
                _ => (403, json!({"message": "not for you"})),
            };
            let body = body.to_string();
            let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
            socket.write_all((head + &body).as_bytes()).await.unwrap();
            // Closing with a part of the request unread would reset the connection.
            let _ = socket.read_to_end(&mut Vec::new()).await;
        }
    });

    let site = Site::start().await;
    site.run(&format!("vltava profile set site --connect-url {url} --tables-url {url}"));
    let line = "vltava connect snapshot c a.t --replace --wait";
    let sentence = "cannot check any SQL sink, because the connectors cannot be listed: not for you";
    assert!(site.run(&format!("{line} 2>&1")).contains(&format!("warning: {sentence}")));
    let report: Value = serde_json::from_str(&site.run(&format!("{line} --json"))).unwrap();
    assert!(report["unknown"].as_array().unwrap().contains(&json!(sentence)), "{report}");
    worker.abort();
}

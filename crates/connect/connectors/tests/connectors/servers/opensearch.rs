//! One OpenSearch node for all tests of this binary.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::OnceLock;
use std::time::Duration;

use reqwest::{Client, Method, StatusCode};
use serde_json::Value;

use super::supervisor;

/// The node gets a home without optional modules and plug-ins, which saves most of its start. It does not run as root.
const START: &str = r#"
home=$1/libexec/opensearch
mkdir config logs modules plugins bin && ln -s "$home/lib" lib && cp -r "$home/modules/transport-netty4" modules
printf 'appender.out.type=Console\nappender.out.name=out\nrootLogger.level=warn\nrootLogger.appenderRef.out.ref=out\n' \
  >config/log4j2.properties
user=
if [ "$(id -u)" = 0 ]; then chown -Rh nobody . && user="setpriv --reuid=nobody --clear-groups"; fi
$user "$1/bin/java" -Xmx256m -Xmn96m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData \
  -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -Dlog4j2.disable.jmx=true -Djava.io.tmpdir="$PWD" \
  -Dopensearch.path.home="$PWD" -Dopensearch.path.conf="$PWD/config" -cp "$home/lib/*:$home/agent/*" \
  org.opensearch.bootstrap.OpenSearch -Ediscovery.type=single-node -Enetwork.host=127.0.0.1 -Ehttp.port="$2" \
  -Etransport.port="$3" -Ecluster.routing.allocation.disk.threshold_enabled=false >log 2>&1 &
"#;

#[derive(Clone)]
pub struct OpenSearch {
    pub url: String,
    client: Client,
}

impl OpenSearch {
    /// If OpenSearch is not installed, it reports the test as skipped and returns `None`.
    pub async fn get() -> Option<OpenSearch> {
        static SERVER: OnceLock<Option<(u16, Child)>> = OnceLock::new();
        let Some((port, _)) = SERVER.get_or_init(start) else {
            testkit::skipped("OpenSearch is not installed (./test --only tools installs conda-forge's package)");
            return None;
        };
        let (url, client) = (format!("http://127.0.0.1:{port}"), http_client::Builder::new(None).build().unwrap());
        let health = format!("{url}/_cluster/health?wait_for_status=yellow");
        let ready = async {
            while !client.get(&health).send().await.is_ok_and(|response| response.status().is_success()) {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(300), ready).await.expect("OpenSearch did not start");
        Some(OpenSearch { url, client })
    }

    pub async fn request(&self, method: Method, path: &str, body: String) -> (StatusCode, Value) {
        let request = self.client.request(method, format!("{}{path}", self.url));
        let response = request.header("content-type", "application/json").body(body).send().await.unwrap();
        (response.status(), serde_json::from_slice(&response.bytes().await.unwrap()).unwrap_or_default())
    }

    /// The body of a request that must succeed.
    pub async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        let (status, body) =
            self.request(method, path, if body.is_null() { String::new() } else { body.to_string() }).await;
        assert!(status.is_success(), "{path}: {body}");
        body
    }

    /// All documents of an index by their ids.
    pub async fn documents(&self, index: &str) -> BTreeMap<String, Value> {
        self.call(Method::POST, &format!("/{index}/_refresh"), Value::Null).await;
        let found = self.call(Method::GET, &format!("/{index}/_search?size=1000"), Value::Null).await;
        let hits = found["hits"]["hits"].as_array().unwrap().iter();
        hits.map(|hit| (hit["_id"].as_str().unwrap().to_owned(), hit["_source"].clone())).collect()
    }
}

fn start() -> Option<(u16, Child)> {
    let prefixes = [Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target"), PathBuf::from("/opt/vltava-test")];
    let prefix = prefixes.into_iter().map(|it| it.join("opensearch")).find(|it| it.join("bin/java").exists())?;
    let (port, transport) = (testkit::free_port(), testkit::free_port());
    Some((port, supervisor::start(START, &[prefix.to_str()?, &port.to_string(), &transport.to_string()])))
}

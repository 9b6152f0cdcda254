//! `vltava operator`: its flags, and the defaults of a pod.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client_commands::manifests::{ConnectFlags, open};
use operator::{ApiServer, Listener, Settings};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::stop::Stop;

/// Where Kubernetes mounts the files of a pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MAX_NAMESPACE_BYTES: usize = 256;
const MAX_INTERVAL: Duration = Duration::from_secs(86_400);

/// Reconcile Strimzi's topic, user and connector resources on Kubernetes.
#[derive(Debug, Args)]
#[command(after_help = "In a pod, it finds the API server and its namespace by itself.

Examples:
  vltava operator --cluster shop --bootstrap-server kafka:9092
  vltava operator --cluster shop --connect-url http://connect:8083 --connect-cluster shop-connect
  vltava operator --cluster shop --namespace shop --kubernetes-url http://localhost:8001   through `kubectl proxy`")]
pub(crate) struct Operator {
    /// Reconcile the topics and users whose label strimzi.io/cluster has this value.
    #[arg(long, value_name = "LABEL", value_parser = name)]
    cluster: String,
    /// The same for connectors, which need --connect-url [default: --cluster].
    #[arg(long, value_name = "LABEL", value_parser = name, requires = "connect_url")]
    connect_cluster: Option<String>,
    /// The namespace of the resources [default: the pod's].
    #[arg(long, value_name = "NAME", value_parser = name)]
    namespace: Option<String>,
    /// Delete a topic, with its records, when its resource is deleted.
    #[arg(long)]
    delete_topics: bool,
    /// The Secret whose ca.key signs TLS users. Its ca.crt is in NAME-cert [default: CLUSTER-clients-ca].
    #[arg(long, value_name = "NAME", value_parser = name)]
    clients_ca: Option<String>,
    /// The Secret whose crl.pem gets the revocation list of the TLS users, for the brokers [default: CLUSTER-revocations].
    #[arg(long, value_name = "[NAMESPACE/]NAME", value_parser = qualified_name)]
    revocations_secret: Option<String>,
    /// Name each user's Secret with this text before the user's name, like Strimzi's secretPrefix.
    #[arg(long, value_name = "TEXT", value_parser = prefix)]
    secret_prefix: Option<String>,
    /// Reject a KafkaUser with this name, such as that of a super user. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = name)]
    reserved_user: Vec<String>,
    /// The Lease by which replicas elect the one that works [default: vltava-operator-CLUSTER].
    #[arg(long, value_name = "NAME", value_parser = name)]
    lease: Option<String>,
    /// How often unchanged resources are compared with the cluster and their Secrets.
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = interval)]
    resync_interval: Duration,
    /// How long a resource must stay deleted before its object is removed.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = interval)]
    removal_delay: Duration,
    /// The URL of the Kubernetes API server [default: the pod's, with its CA and its token].
    #[arg(long, value_name = "URL", requires = "namespace", value_parser = url)]
    kubernetes_url: Option<String>,
    /// Trust the CA certificates in this PEM file for the API server.
    #[arg(long, value_name = "FILE", requires = "kubernetes_url")]
    kubernetes_ca_file: Option<PathBuf>,
    /// Authenticate to the API server with the token in this file, which is read for each request.
    #[arg(long, value_name = "FILE", requires = "kubernetes_url")]
    kubernetes_token_file: Option<PathBuf>,
    /// Reject servers whose certificates the revocation lists in this PEM file name. It is reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    crl_file: Option<String>,
    /// Serve /metrics and the probes /live and /ready on this address, such as :9644, without authentication.
    #[arg(long, value_name = "HOST:PORT", value_parser = listener, overrides_with = "metrics_listener")]
    metrics_listener: Option<Listener>,
    /// Log level: error, warn, info, debug, trace, or a filter such as `warn,operator=info`.
    #[arg(long, default_value = "info", value_name = "FILTER")]
    log: String,
    #[command(flatten)]
    workers: ConnectFlags,
    #[command(flatten)]
    kafka: Connect,
}

impl Operator {
    /// Runs until the process gets a signal.
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let server = self.api_server()?;
        // The values with a leading underscore are guards that must live as long as the operator runs.
        let _loggers = observe::Loggers::start(&self.log)?;
        block_on(async {
            let mut stop = Stop::new()?;
            // The operator takes three clients of the same cluster, so that no kind of work delays another: one for
            // topics and users, one for changes of a replication factor, which can take hours, and one for connectors.
            let cluster = || open(&self.kafka, &self.workers);
            let clusters = [cluster()?, cluster()?, cluster()?];
            let settings = self.settings(&server.namespace, clusters[0].connect.is_some());
            let operator = operator::Operator::new(server, settings, clusters).map_err(Failure::new)?;
            // The whole process enforces the revocation lists while the guard lives. The list of further CAs is empty,
            // because the trust stores in use verify the lists' signatures.
            let enforce = |file: &str| tls::RevocationFile::open(&http_client::OsFiles, file, Vec::new());
            let _revocations = self.crl_file.as_deref().map(enforce).transpose().map_err(Failure::new)?;
            // This task logs the process's expiring certificates and stale revocation lists. With `None`, it does not
            // also report them to a broker.
            tokio::spawn(health::certificates::watch_own_process("the operator".to_owned(), None));
            let _server = match &self.metrics_listener {
                Some(listener) => Some(operator.serve_metrics(listener.clone()).await.map_err(Failure::new)?),
                None => None,
            };
            // `asked` completes at a stop signal.
            operator.run(pin!(stop.asked())).await;
            Ok(ExitCode::SUCCESS)
        })
    }

    /// The flags with their defaults filled in. `has_connect` is true if a Connect worker is configured.
    fn settings(&self, namespace: &str, has_connect: bool) -> Settings {
        let cluster = &self.cluster;
        let revocations = self.revocations_secret.clone().unwrap_or_else(|| format!("{cluster}-revocations"));
        let revocations = revocations.split_once('/').unwrap_or((namespace, &revocations));
        Settings {
            cluster: cluster.clone(),
            connect_cluster: has_connect.then(|| self.connect_cluster.as_ref().unwrap_or(cluster).clone()),
            // The name that is recorded as the owner of the topics, users and connectors that this operator manages.
            owner: format!("operator:{namespace}/{cluster}"),
            lease: self.lease.clone().unwrap_or_else(|| format!("vltava-operator-{cluster}")),
            clients_ca: self.clients_ca.clone().unwrap_or_else(|| format!("{cluster}-clients-ca")),
            revocations: (revocations.0.to_owned(), revocations.1.to_owned()),
            secret_prefix: self.secret_prefix.clone().unwrap_or_default(),
            reserved_users: self.reserved_user.clone(),
            delete_topics: self.delete_topics,
            resync_interval: self.resync_interval,
            removal_delay: self.removal_delay,
        }
    }

    /// The Kubernetes API server that the flags name, or else that of the pod.
    fn api_server(&self) -> Result<ApiServer, Failure> {
        if let Some((url, namespace)) = self.kubernetes_url.clone().zip(self.namespace.clone()) {
            let ca_file = self.kubernetes_ca_file.clone();
            return Ok(ApiServer { url, ca_file, token_file: self.kubernetes_token_file.clone(), namespace });
        }

        let variable = |name| std::env::var_os(name).and_then(|value| value.into_string().ok());
        let Some((host, port)) = variable("KUBERNETES_SERVICE_HOST").zip(variable("KUBERNETES_SERVICE_PORT")) else {
            return Err(Failure::usage("this is not a Kubernetes pod: give --kubernetes-url and --namespace"));
        };
        // An IPv6 address needs brackets in a URL.
        let url =
            if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") };
        let files = Path::new(SERVICE_ACCOUNT);
        let namespace = match &self.namespace {
            Some(namespace) => namespace.clone(),
            None => {
                let bytes = terminal::input::bytes(&files.join("namespace"), MAX_NAMESPACE_BYTES)?;
                String::from_utf8_lossy(&bytes).trim().to_owned()
            }
        };
        Ok(ApiServer { url, ca_file: Some(files.join("ca.crt")), token_file: Some(files.join("token")), namespace })
    }
}

/// Accepts the name of a Kubernetes object.
fn name(text: &str) -> Result<String, &'static str> {
    operator::is_object_name(text).then(|| text.to_owned()).ok_or("expected lower-case letters, digits, `-` and `.`")
}

/// Accepts a name, with or without `NAMESPACE/`.
fn qualified_name(text: &str) -> Result<String, &'static str> {
    text.splitn(2, '/').try_for_each(|part| name(part).map(drop)).map(|()| text.to_owned())
}

/// Accepts a text that can start an object's name. The appended letter stands for the user's name.
fn prefix(text: &str) -> Result<String, &'static str> {
    name(&format!("{text}a")).map(|_| text.to_owned())
}

fn url(text: &str) -> Result<String, &'static str> {
    let is_http = text.starts_with("https://") || text.starts_with("http://");
    is_http.then(|| text.to_owned()).ok_or("expected a URL that begins with https:// or http://")
}

fn listener(text: &str) -> Result<Listener, &'static str> {
    Listener::parse(text)
        .ok()
        .filter(|listener| !listener.is_https)
        .ok_or("expected HOST:PORT, or :PORT for all interfaces")
}

fn interval(text: &str) -> Result<Duration, String> {
    // A negative duration becomes 0, which the range rejects.
    let interval = Duration::from_millis(u64::try_from(terminal::parse::duration(text)?).unwrap_or(0));
    let is_allowed = (Duration::from_secs(1)..=MAX_INTERVAL).contains(&interval);
    is_allowed.then_some(interval).ok_or_else(|| "expected a duration from 1s to 24h".to_owned())
}

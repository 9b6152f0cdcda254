//! One PostgreSQL server for all tests of this binary, with a database for each test.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// The superuser.
pub const USER: &str = "postgres";
/// The superuser's password.
pub const PASSWORD: &str = "secret";

/// Starts the server, and stops it when standard input closes. That happens however the test process ends.
///
/// The superuser authenticates with MD5, because SCRAM is slow in unoptimized builds. Other users get SCRAM by default.
const SUPERVISOR: &str = r#"
bin=$1 port=$2 password=$3
directory=$(mktemp -d) && cd "$directory" || exit
trap '"$bin/pg_ctl" -D data -m immediate stop >/dev/null 2>&1; cd /; rm -rf "$directory"' EXIT
trap exit HUP INT TERM PIPE
umask 077
echo "$password" >password
printf %s "$SERVER_PEM" >server.pem
"$bin/initdb" -D data -N -U postgres -E UTF8 --locale=C -A md5 --pwfile=password >log 2>&1 &&
echo "SET password_encryption = md5; ALTER USER postgres PASSWORD '$password'" |
  "$bin/postgres" --single -F -D data >log 2>&1 &&
"$bin/pg_ctl" -D data -w -l log start -o "-p $port -h 127.0.0.1 -k '' -c fsync=off -c wal_level=logical \
  -c max_replication_slots=200 -c max_wal_senders=40 -c wal_writer_delay=10ms \
  -c autovacuum=off -c ssl=on -c ssl_cert_file=../server.pem -c ssl_key_file=../server.pem" >/dev/null ||
  { cat log >&2; exit; }
echo ready
read -r _
"#;

struct Server {
    port: u16,
    certificate: String,
    _supervisor: Child,
}

/// An empty database.
pub struct Database {
    /// The server's port on 127.0.0.1.
    pub port: u16,
    /// The name, which is also valid as the name of a replication slot.
    pub name: String,
    /// The server's self-signed certificate as PEM. It names `localhost` only.
    pub certificate: &'static str,
    /// A connection of the superuser.
    pub client: Client,
}

impl Database {
    /// Creates a database. If PostgreSQL is not installed, it reports the test as skipped and returns `None`.
    pub async fn create() -> Option<Database> {
        static SERVER: OnceLock<Option<Server>> = OnceLock::new();
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let Some(server) = SERVER.get_or_init(|| programs().map(|programs| start(&programs))) else {
            testkit::skipped("PostgreSQL is not installed");
            return None;
        };
        let name = format!("test_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        connect(server.port, "postgres").await.batch_execute(&format!("CREATE DATABASE {name}")).await.unwrap();
        let client = connect(server.port, &name).await;
        Some(Database { port: server.port, name, certificate: &server.certificate, client })
    }

    /// Opens another connection.
    pub async fn connect(&self) -> Client {
        connect(self.port, &self.name).await
    }

    /// Runs statements, as one transaction unless they say otherwise.
    pub async fn execute(&self, sql: &str) {
        self.client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }

    /// The rows of a query as `psql -At` prints them: columns are joined by `|`, and null is empty.
    pub async fn rows(&self, sql: &str) -> Vec<String> {
        let messages = self.client.simple_query(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
        let text = |message: &SimpleQueryMessage| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|column| row.get(column).unwrap_or("")).collect::<Vec<_>>().join("|"))
            }
            _ => None,
        };
        messages.iter().filter_map(text).collect()
    }
}

async fn connect(port: u16, database: &str) -> Client {
    let settings = format!("host=127.0.0.1 port={port} user={USER} password={PASSWORD} dbname={database}");
    let (client, connection) = tokio_postgres::connect(&settings, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

/// The directory with the programs of Debian's newest version, or else of the one that `./test` installs.
fn programs() -> Option<PathBuf> {
    let has_server = |bin: &PathBuf| bin.join("initdb").exists();
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let debian = versions.filter_map(|entry| Some(entry.ok()?.path().join("bin"))).filter(has_server).max();
    let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/postgresql-18/bin");
    debian.or(Some(installed).filter(has_server))
}

fn start(programs: &Path) -> Server {
    let port = testkit::free_port();
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = identity.cert.pem();
    // PostgreSQL does not run as root.
    let is_root = Command::new("id").arg("-u").output().unwrap().stdout == b"0\n";
    let shell: &[&str] = if is_root { &["/usr/sbin/runuser", "-u", "postgres", "--", "sh"] } else { &["sh"] };
    let mut command = Command::new(shell[0]);
    command.args(&shell[1..]).args(["-c", SUPERVISOR, "sh"]).arg(programs).args([&port.to_string(), PASSWORD]);
    command.env("SERVER_PEM", certificate.clone() + &identity.signing_key.serialize_pem());
    if is_root {
        command.env_remove("TMPDIR");
    }
    // In a process group of its own, the supervisor survives a signal to the tests' group and can clean up.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut supervisor = command.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(supervisor.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "ready\n", "PostgreSQL did not start");
    Server { port, certificate, _supervisor: supervisor }
}

//! One MariaDB server for all tests of this binary, with a database for each test.

use std::process::Child;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};

use super::supervisor;

/// Without grant tables the server needs no `mariadb-install-db`, which takes many seconds.
const START: &str = r#"
mkdir data && printf %s "$3" >server.pem
"$1" --no-defaults --user="$(id -un)" --datadir="$PWD/data" --socket="$PWD/socket" --bind-address=127.0.0.1 --port="$2" \
  --skip-grant-tables --character-set-server=utf8mb4 --ssl-cert="$PWD/server.pem" --ssl-key="$PWD/server.pem" \
  --innodb-log-file-size=8M --innodb-buffer-pool-size=16M --innodb-flush-log-at-trx-commit=0 --debug-no-sync >log 2>&1 &
"#;

/// An empty database.
pub struct Database {
    pub url: String,
    pub connection: Conn,
}

impl Database {
    /// If MariaDB is not installed, it reports the test as skipped and returns `None`.
    pub async fn create() -> Option<Database> {
        static SERVER: OnceLock<Option<(u16, Child)>> = OnceLock::new();
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let Some((port, _)) = SERVER.get_or_init(start) else {
            testkit::skipped("MariaDB is not installed (Debian's package mariadb-server-core)");
            return None;
        };
        let options = OptsBuilder::default().ip_or_hostname("127.0.0.1").tcp_port(*port).prefer_socket(false);
        let ready = async {
            loop {
                match Conn::new(options.clone().user(Some("root"))).await {
                    Ok(connection) => return connection,
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        };
        let mut connection = tokio::time::timeout(testkit::DEADLINE, ready).await.expect("MariaDB did not start");
        let name = format!("test_{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let setup = format!("CREATE DATABASE {name}; USE {name}; SET sql_mode = 'ANSI_QUOTES', time_zone = '+00:00'");
        connection.query_drop(setup).await.unwrap();
        Some(Database { url: format!("jdbc:mysql://127.0.0.1:{port}/{name}?user=root"), connection })
    }
}

fn start() -> Option<(u16, Child)> {
    let (program, port) = (supervisor::find("mariadbd")?, testkit::free_port());
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let pem = identity.cert.pem() + &identity.signing_key.serialize_pem();
    Some((port, supervisor::start(START, &[&program, &port.to_string(), &pem])))
}

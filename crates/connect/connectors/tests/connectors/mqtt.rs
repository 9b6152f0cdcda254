//! The MQTT source against Mosquitto.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{Config, ConnectorContext, SourceTask, Task, TaskContext};

/// Mosquitto without a configuration file listens on loopback only.
struct Mosquitto(Child, String);

impl Mosquitto {
    async fn start() -> Option<Mosquitto> {
        let port = testkit::free_port().to_string();
        let spawn = |program| Command::new(program).args(["-p", &port]).stderr(Stdio::null()).spawn();
        let Ok(child) = spawn("mosquitto").or_else(|_| spawn("/usr/sbin/mosquitto")) else {
            testkit::skipped("Mosquitto is not installed (Debian's packages mosquitto and mosquitto-clients)");
            return None;
        };
        let server = Mosquitto(child, port);
        testkit::eventually("Mosquitto accepts a message", async || server.publish(&["-t", "ready", "-m", ""])).await;
        Some(server)
    }

    fn publish(&self, arguments: &[&str]) -> bool {
        let mut command = Command::new("mosquitto_pub");
        command.args(["-h", "127.0.0.1", "-p", &self.1, "-q", "1"]).args(arguments);
        command.stderr(Stdio::null()).status().unwrap().success()
    }

    async fn subscribe(&self, host: &Arc<TestHost>) -> Box<dyn SourceTask> {
        self.subscribe_to(host, "sensors/#").await
    }

    async fn subscribe_to(&self, host: &Arc<TestHost>, filters: &str) -> Box<dyn SourceTask> {
        let uri = format!("tcp://127.0.0.1:{}", self.1);
        let config = [("mqtt.server.uri", &*uri), ("mqtt.topics", filters)];
        match host.start(&*crate::connector("mqtt-source"), &config).await.unwrap() {
            Task::Source(task) => task,
            Task::Sink(_) => panic!("a sink"),
        }
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Polls until the message with this payload has arrived, and returns `TOPIC PAYLOAD` of those that are not retained.
async fn until(task: &mut dyn SourceTask, last: &str, acknowledges: bool) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    while !lines.last().is_some_and(|line| line.ends_with(last)) {
        let batch = task.poll().await.unwrap();
        for record in batch.records {
            let connect_api::Value::Bytes(payload) = &record.value.value else { panic!("{record:?}") };
            lines.push(format!("{} {}", record.key.value, String::from_utf8_lossy(payload)));
        }
        if acknowledges {
            task.delivered(batch.ticket.unwrap(), &[]).await.unwrap();
        }
    }
    lines.retain(|line| !line.ends_with("retained"));
    lines
}

#[tokio::test]
async fn only_messages_that_kafka_has_are_acknowledged() {
    let Some(server) = Mosquitto::start().await else { return };
    // The retained message shows that the subscription is in place.
    assert!(server.publish(&["-t", "sensors/r", "-r", "-m", "retained"]));
    let host = Arc::<TestHost>::default();
    let mut task = server.subscribe(&host).await;
    host.store(&task.poll().await.unwrap());
    until(&mut *task, "retained", true).await;
    assert!(server.publish(&["-t", "sensors/a", "-m", "delivered"]));
    assert_eq!(until(&mut *task, "delivered", true).await, ["sensors/a delivered"]);
    assert!(server.publish(&["-t", "sensors/b", "-m", "in flight"]));
    assert_eq!(until(&mut *task, "in flight", false).await, ["sensors/b in flight"]);
    drop(task);
    assert!(server.publish(&["-t", "sensors/c", "-m", "while down"]));
    let mut task = server.subscribe(&host).await;
    assert_eq!(until(&mut *task, "retained", true).await, ["sensors/b in flight", "sensors/c while down"]);
    drop(server);
    assert!(task.poll().await.unwrap_err().message.contains("connection to the MQTT server"));

    let is_reported = || host.warnings().messages().contains_key("mqtt.client.id (session)");
    assert!(!is_reported());
    Mosquitto::start().await.unwrap().subscribe(&host).await;
    assert!(is_reported(), "a new server has no session");
}

#[tokio::test]
async fn trial_does_not_join_a_shared_subscription() {
    let Some(server) = Mosquitto::start().await else { return };
    assert!(server.publish(&["-t", "sensors/r", "-r", "-m", "retained"]));
    let (connector, host) = (crate::connector("mqtt-source"), Arc::new(TestHost::default()));
    let uri = format!("tcp://127.0.0.1:{}", server.1);
    let pairs = [("mqtt.server.uri", &*uri), ("mqtt.topics", "$share/group/sensors/#")];
    let properties = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let config = Config::parse(&connector.description().keys, &properties).unwrap();
    let mut context = TaskContext::new(ConnectorContext::new("trial", config, host.clone()), 0, host);
    context.is_trial = true;
    let Task::Source(mut task) = connector.start(context).await.unwrap() else { panic!("a sink") };
    // A shared subscription gets no retained messages.
    let batch = tokio::time::timeout(testkit::DEADLINE, task.poll()).await.unwrap().unwrap();
    assert_eq!(batch.records[0].key.value.to_string(), "sensors/r");
}

#[tokio::test]
async fn removed_filter_leaves_the_session() {
    let Some(server) = Mosquitto::start().await else { return };
    assert!(server.publish(&["-t", "sensors/r", "-r", "-m", "retained"]));
    let host = Arc::<TestHost>::default();
    for (filters, expected) in
        [("old/#,sensors/#", &["old/a first", "sensors/a last"][..]), ("sensors/#", &["sensors/a last"])]
    {
        let mut task = server.subscribe_to(&host, filters).await;
        host.store(&task.poll().await.unwrap());
        until(&mut *task, "retained", true).await;
        assert!(server.publish(&["-t", "old/a", "-m", "first"]) && server.publish(&["-t", "sensors/a", "-m", "last"]));
        assert_eq!(until(&mut *task, "last", true).await, expected);
        task.stop().await;
    }
}

//! The live tail of a broker whose fetches take longer than a round.

use std::net::SocketAddr;
use std::time::Duration;

use reqwest::Method;
use testkit::TestBroker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::support::{admin, create_topic, start};

const FETCH_KEY: [u8; 2] = [0, 1];
const FETCH_DELAY: Duration = Duration::from_millis(1100);

async fn delay_fetches(client: TcpStream, broker: SocketAddr) -> std::io::Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_broker) = TcpStream::connect(broker).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
    loop {
        let length = requests.read_u32().await?;
        let mut request = vec![0; length as usize];
        requests.read_exact(&mut request).await?;
        if request.starts_with(&FETCH_KEY) {
            tokio::time::sleep(FETCH_DELAY).await;
        }
        to_broker.write_all(&[&length.to_be_bytes()[..], &request].concat()).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_shows_the_record_of_a_slow_fetch() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let servers = listener.local_addr().unwrap().to_string();
    let broker = TestBroker::in_memory_with(&[("advertised.listeners", &format!("PLAINTEXT://{servers}"))]).await;
    let address = broker.address();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(delay_fetches(client, address));
        }
    });
    create_topic(&admin(&broker), "orders", 1).await;
    let browser = start(&servers, &[]).await;
    let mut tail = browser.request(Method::GET, "/records/orders/tail").send().await.unwrap();
    let mut next_event = async || {
        let mut text = String::new();
        while !text.contains("\"warning\":") {
            text += &String::from_utf8_lossy(&tail.chunk().await.unwrap().expect("the tail continues"));
        }
        text
    };
    next_event().await;
    let producer = Producer::new(ProducerConfig::new(servers)).unwrap();
    producer.send(ProducerRecord::to("orders").value("late")).await.unwrap().await.unwrap();
    let event = next_event().await;
    assert!(event.contains("records/orders/0/0") && !event.contains("skipped"), "{event}");
}

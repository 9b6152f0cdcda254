//! `Bystander`: a well-behaved client that writes on one connection while the table runs.

use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use testkit::{Client, produce_request};
use tokio::sync::oneshot;

use crate::hostile::stage::{RESPONSE_TIMEOUT, code};

/// The topic of the well-behaved clients.
pub const OTHERS: &str = "others";
const PAUSE: Duration = Duration::from_millis(50);

/// It runs on a thread of its own, so that no row delays it.
pub struct Bystander {
    stop: oneshot::Sender<()>,
    waits: JoinHandle<Result<Vec<Duration>, String>>,
}

impl Bystander {
    pub fn at(address: SocketAddr) -> Bystander {
        let (stop, mut stopped) = oneshot::channel();
        let writing = async move {
            let (mut client, mut waits) = (Client::connect(address).await, Vec::new());
            while tokio::time::timeout(PAUSE, &mut stopped).await.is_err() {
                let begun = Instant::now();
                write(&mut client).await?;
                waits.push(begun.elapsed());
            }
            Ok(waits)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        Bystander { stop, waits: std::thread::spawn(move || runtime.block_on(writing)) }
    }

    /// It gives up at the first record that is not written.
    pub fn has_given_up(&self) -> bool {
        self.waits.is_finished()
    }

    /// How long it has waited, or why it gave up.
    pub fn leave(self) -> Result<String, String> {
        drop(self.stop);
        let mut waits = self.waits.join().expect("it does not panic")?;
        waits.sort_unstable();
        let [median, most, all] = [50, 99, 100].map(|part| waits[(waits.len() - 1) * part / 100]);
        Ok(format!(
            "{} records beside it: half within {median:.1?}, 99% within {most:.1?}, all within {all:.1?}",
            waits.len()
        ))
    }
}

/// Writes a record.
pub async fn write(client: &mut Client) -> Result<(), String> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, client.try_ask(9, &produce_request(OTHERS, 0, &["well"]))).await {
        Ok(Ok(answer)) => match answer.responses[0].partition_responses[0].error_code {
            0 => Ok(()),
            number => Err(format!("others are refused with {}", code(number))),
        },
        Ok(Err(_)) => Err("others are not served".to_owned()),
        Err(_) => Err("others wait".to_owned()),
    }
}

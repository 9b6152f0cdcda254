//! The REST proxy, as its own process in front of one broker.
//!
//! CPU time: eight callers each send 100 JSON records and wait for the response. `vltava-client` then sends the same
//! records in the same way, with the proxy's producer settings. Memory: a new proxy has 1,000 open connections, and
//! all of them send a request of one record at once.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use clap::Args;
use tokio::task::JoinSet;
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::failure::{Failure, Within};
use crate::raw::topics;
use crate::report::markdown::number;
use crate::scratch::Scratch;
use crate::servers::vltava::{BinaryOptions, Vltava};
use crate::servers::{Program, Server};
use crate::tool::Tool;
use crate::{machine, verify};

const CALLERS: u64 = 8;
const RECORDS_PER_REQUEST: u64 = 100;
/// Of each caller in each round. The first round is the warm-up.
const REQUESTS: u64 = 2_000;
const ROUNDS: usize = 4;
const CONNECTIONS: usize = 1_000;
const REQUESTS_PER_CONNECTION: u64 = 10;
/// The proxy's defaults.
const PRODUCER_SETTINGS: [(&str, &str); 2] = [("linger.ms", "1"), ("batch.size", "65536")];

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// Divides the number of requests by this number; not for publication.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1000))]
    shrink: u64,
    /// Where the broker keeps its data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

struct Run {
    vltava: Vltava,
    broker: Server,
    scratch: Scratch,
    requests: u64,
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let vltava = options.binary.measured()?;
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, None)?;
    let broker = Server::start(&Program::Vltava(vltava.clone()), scratch.place("broker")?)?;
    let run = Run { vltava, broker, scratch, requests: REQUESTS / options.shrink };
    let [proxy, client] = run.cpu_per_request()?;
    println!("| Figure | Proxy | `vltava-client` | Ratio | Target |\n|---|--:|--:|--:|--:|");
    let ratio = number(proxy / client);
    println!("| CPU for 100 records, µs | {} | {} | {ratio}x | 3x |", number(proxy), number(client));
    println!("| Peak memory with 1,000 connections, MB | {} | | | 50 |", number(run.peak_memory()? as f64 / 1e6));
    Ok(())
}

impl Run {
    fn start_proxy(&self) -> Result<(Tool, SocketAddr), Failure> {
        let place = self.scratch.place("proxy")?;
        let mut command = self.vltava.client_command();
        command.args(["proxy", "serve"]);
        command.arg(format!("--set=listeners=http://{}", place.address()));
        command.arg(format!("--set=bootstrap.servers={}", self.broker.address()));
        let proxy = Tool::spawn("proxy", &mut command, &place.directory)?;
        while !proxy.next_line()?.contains("Ctrl-C") {}
        Ok((proxy, place.address()))
    }

    /// Runs `load` on a new topic, which must then have exactly `records` records.
    fn with_topic(&self, records: u64, load: impl FnOnce(&str) -> Result<(), Failure>) -> Result<(), Failure> {
        let topic = self.scratch.topic();
        topics::create(&mut self.broker.connect()?, &topic, 1)?;
        load(&topic)?;
        verify::partition(&mut self.broker.connect()?, &topic, 0, records)?;
        topics::request_deletion(&mut self.broker.connect()?, &[topic])
    }

    /// The median microseconds of the proxy and of the client, whose rounds alternate.
    fn cpu_per_request(&self) -> Result<[f64; 2], Failure> {
        let (proxy, address) = self.start_proxy()?;
        let mut rounds = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            rounds[0].push(self.cpu_of(proxy.pid(), |topic| self.send_over_http(address, topic))?);
            rounds[1].push(self.cpu_of(std::process::id(), |topic| self.send_with_client(topic))?);
        }
        Ok(rounds.map(|mut times| {
            times.remove(0);
            times.sort_by(f64::total_cmp);
            times[times.len() / 2]
        }))
    }

    fn cpu_of(&self, pid: u32, load: impl FnOnce(&str) -> Result<(), Failure>) -> Result<f64, Failure> {
        let requests = CALLERS * self.requests;
        let mut seconds = 0.0;
        self.with_topic(requests * RECORDS_PER_REQUEST, |topic| {
            let before = machine::process_cpu_seconds(pid)?;
            load(topic)?;
            seconds = machine::process_cpu_seconds(pid)? - before;
            Ok(())
        })?;
        Ok(seconds * 1e6 / requests as f64)
    }

    fn send_over_http(&self, address: SocketAddr, topic: &str) -> Result<(), Failure> {
        let request = request(address, topic, RECORDS_PER_REQUEST);
        let requests = self.requests;
        let call = || {
            let mut connection = connect(address)?;
            (0..requests).try_for_each(|_| {
                connection.get_mut().write_all(request.as_bytes())?;
                read_response(&mut connection)
            })
        };
        thread::scope(|scope| {
            let callers: Vec<_> = (0..CALLERS).map(|_| scope.spawn(call)).collect();
            callers.into_iter().try_for_each(|caller| caller.join().map_err(|_| Failure::new("a caller panicked"))?)
        })
    }

    fn send_with_client(&self, topic: &str) -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let servers = self.broker.address().to_string();
        let settings = PRODUCER_SETTINGS.into_iter().chain([("bootstrap.servers", servers.as_str())]);
        runtime.block_on(async {
            let (config, _) = ProducerConfig::from_properties(settings)?;
            let producer = Arc::new(Producer::new(config)?);
            let mut callers = JoinSet::new();
            for _ in 0..CALLERS {
                callers.spawn(send_records(producer.clone(), topic.to_owned(), self.requests));
            }
            while let Some(outcome) = callers.join_next().await {
                outcome??;
            }
            Ok(())
        })
    }

    fn peak_memory(&self) -> Result<u64, Failure> {
        let (proxy, address) = self.start_proxy()?;
        let mut connections = (0..CONNECTIONS).map(|_| connect(address)).collect::<Result<Vec<_>, _>>()?;
        self.with_topic(CONNECTIONS as u64 * REQUESTS_PER_CONNECTION, |topic| {
            let request = request(address, topic, 1);
            (0..REQUESTS_PER_CONNECTION).try_for_each(|_| {
                connections.iter_mut().try_for_each(|it| it.get_mut().write_all(request.as_bytes()))?;
                connections.iter_mut().try_for_each(read_response)
            })
        })?;
        machine::peak_resident_bytes(proxy.pid())
    }
}

/// Like the proxy, it waits for each record's result.
async fn send_records(producer: Arc<Producer>, topic: String, requests: u64) -> Result<(), Failure> {
    let values: Vec<String> = (0..RECORDS_PER_REQUEST).map(value).collect();
    let mut deliveries = Vec::new();
    for _ in 0..requests {
        for value in &values {
            deliveries.push(producer.send(ProducerRecord::to(&topic).value(value)).await?);
        }
        for delivery in deliveries.drain(..) {
            delivery.await?;
        }
    }
    Ok(())
}

/// A page view of about 190 bytes.
fn value(index: u64) -> String {
    format!(
        r#"{{"user":"{:016x}","page":"/products/1234/reviews","referrer":"https://example.com/search?q=kettle","ts":{},"duration":12.5,"tags":["web","eu","new"],"agent":"Firefox/150"}}"#,
        index.wrapping_mul(0x9e37_79b9_7f4a_7c15),
        1_767_000_000_000 + index
    )
}

fn request(address: SocketAddr, topic: &str, records: u64) -> String {
    let records: Vec<String> = (0..records).map(|index| format!(r#"{{"value":{}}}"#, value(index))).collect();
    let body = format!(r#"{{"records":[{}]}}"#, records.join(","));
    format!(
        "POST /topics/{topic} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/vnd.kafka.json.v2+json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn connect(address: SocketAddr) -> Result<BufReader<TcpStream>, Failure> {
    let stream = TcpStream::connect(address).within("connecting to the proxy")?;
    stream.set_nodelay(true)?;
    Ok(BufReader::new(stream))
}

/// It must have the status 200 and a length. The topic shows afterwards whether every record was stored.
fn read_response(connection: &mut BufReader<TcpStream>) -> Result<(), Failure> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if connection.read_line(&mut head)? == 0 {
            return Err(Failure::new("the proxy closed a connection"));
        }
    }
    let fields = head.lines().filter_map(|line| line.split_once(": "));
    let mut lengths = fields.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length = lengths.next().and_then(|(_, length)| length.parse().ok());
    let mut body = vec![0; length.ok_or_else(|| Failure::new(format!("a response has no length: {head}")))?];
    connection.read_exact(&mut body)?;
    if !head.starts_with("HTTP/1.1 200") {
        return Err(Failure::new(format!("the proxy responded with {head}{}", String::from_utf8_lossy(&body))));
    }
    Ok(())
}

//! Checks the raw client against `kafka-producer-perf-test` and `kafka-consumer-perf-test`, with the same load.

use std::time::Instant;

use super::Leg;
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::loads::produce::Shape;
use crate::servers::cluster::NODE_IDS;
use crate::tool::Tool;
use crate::verify;

/// Adds the rates of the tools and of the raw consumer to `own`, the raw producer's result. The topic must be empty.
pub fn run(leg: &Leg<'_>, shape: &Shape, own: Measurement) -> Result<Measurement, Failure> {
    // The first half warms the producer's JVM up.
    let (records, record_bytes) = (own.records, own.bytes as f64 / own.records as f64);
    let start = |name, more: &str| {
        let mut command = leg.programs()?.java_command();
        command.arg(format!("org.apache.kafka.tools.{name}"));
        command.args(["--bootstrap-server", &leg.cluster.bootstrap_servers(), "--topic", &leg.topic]);
        command.args(["--num-records", &records.to_string()]).args(more.split(' '));
        Tool::spawn(name, &mut command, leg.scratch.directory())
    };
    let (half, Shape { value_bytes, batch_bytes, .. }) = (records / 2, shape);
    let options = format!(
        "--warmup-records {half} --record-size {value_bytes} --throughput -1 \
         --command-property acks=all batch.size={batch_bytes}"
    );
    let produced = first_match(start("ProducerPerformance", &options)?, producer_rate)?;
    let consumed = first_match(start("ConsumerPerformance", "--timeout 60000")?, |it| consumer_rate(it, records))?;
    let begin = Instant::now();
    verify::partition(&mut leg.cluster.connect(NODE_IDS[0])?, &leg.topic, 0, records)?;
    let read_rate = own.bytes as f64 / begin.elapsed().as_secs_f64();
    Ok(Measurement { read_rate, perf_test_rates: [produced, consumed].map(|rate| rate * record_bytes), ..own })
}

fn first_match(tool: Tool, parse: impl Fn(&str) -> Option<f64>) -> Result<f64, Failure> {
    loop {
        if let Some(rate) = parse(&tool.next_line()?) {
            return Ok(rate);
        }
    }
}

/// Records per second in the summary of the steady state.
fn producer_rate(line: &str) -> Option<f64> {
    let (_, rest) = line.split_once("steady state records sent, ").filter(|_| line.contains("99.9th"))?;
    rest.split(' ').next()?.parse().ok()
}

/// The column `fetch.nMsg.sec`, which leaves out the rebalance, if the tool has read all records.
fn consumer_rate(line: &str, records: u64) -> Option<f64> {
    let mut columns = line.split(", ");
    (columns.nth(4)?.parse() == Ok(records)).then_some(columns.last()?.parse().ok()?)
}

//! The Rust side of the suites `streams` and `streams-speed`, which `interop/README.md` describes.
//!
//! ```text
//! interop run   TOPOLOGY KEY=VALUE...   runs an instance until SIGTERM
//! interop feed  TOPOLOGY KEY=VALUE...   produces generated input; the name `rows` fills the table of `join`
//! interop check TOPOLOGY KEY=VALUE...   compares the output with the results that this input must have
//! ```
//!
//! The keys are those of Kafka Streams, and `workload.*` for the generated input.

mod topologies;
mod workload;

use std::collections::BTreeMap;

use tokio::signal::unix::{SignalKind, signal};
use vltava_streams::{BoxError, Streams, StreamsConfig};
use workload::Workload;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, name, properties @ ..] = &arguments[..] else {
        return Err("usage: interop run|feed|check TOPOLOGY KEY=VALUE...".into());
    };
    let properties: BTreeMap<_, _> = properties.iter().map(|it| it.split_once('=').unwrap_or((it, ""))).collect();
    let id = *properties.get("application.id").ok_or("set application.id")?;
    let (config, warnings) =
        StreamsConfig::from_properties(properties.iter().filter(|(key, _)| !key.starts_with("workload.")))?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    match command.as_str() {
        "run" => {
            let mut terminate = signal(SignalKind::terminate())?;
            let streams = Streams::start(topologies::build(name, id)?, config).await?;
            streams.run_until(terminate.recv()).await?;
            print!("{}", streams.metrics());
            Ok(())
        }
        "feed" => Workload::new(id, &properties)?.feed(name, config.producer).await,
        "check" => Workload::new(id, &properties)?.check(name, config.consumer).await,
        _ => Err(format!("unknown command {command}; use run, feed or check").into()),
    }
}

//! `vltava bench connections`.

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::Admin;

use super::Times;

/// Measure how quickly many clients that connect at once are served.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench connections --count 5000")]
pub(crate) struct Connections {
    /// Number of clients.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=50_000))]
    count: u64,
}

impl Connections {
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        let clients: Vec<Admin> = (0..self.count).map(|_| connect.admin()).collect::<Result<_, _>>()?;
        let mut report = Report::new();
        report.set("connections", self.count);
        // Each client connects only for its first request, and reuses the connection for the second.
        for (what, key) in [("connected and got a response", "connect"), ("got a second response", "ask")] {
            let began = Instant::now();
            let times = query_each(&clients).await?;
            let seconds = began.elapsed().as_secs_f64();
            let rate = self.count as f64 / seconds;
            // The report has a text form, to which `line` adds, and a JSON form, to which `set` adds. `times.text()`
            // and `times.document()` give the percentiles and the maximum of the response times in these two forms.
            report.line(format!("{} clients {what} in {seconds:.3} s, {rate:.0}/s: {}", self.count, times.text()));
            report.set(&format!("{key}_seconds"), seconds);
            report.set(&format!("{key}_ms"), times.document());
        }
        Ok(report)
    }
}

/// Sends one Metadata request from every client at the same time, and returns the response times.
async fn query_each(clients: &[Admin]) -> Result<Times, Failure> {
    let mut requests = JoinSet::new();
    for client in clients {
        let client = client.clone();
        requests.spawn(async move {
            let began = Instant::now();
            client.nodes().await.map(|_| began.elapsed())
        });
    }
    let mut times = Times::new()?;
    while let Some(joined) = requests.join_next().await {
        times.add(joined??);
    }
    Ok(times)
}

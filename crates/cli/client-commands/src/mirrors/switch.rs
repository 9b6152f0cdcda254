//! `vltava mirrors promote|failover`. Both repeat one request until nothing blocks it, so they can be interrupted and
//! run again.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Args;
use health::finding::some_of;
use health::mirrors::State;
use runtime::Random;
use terminal::exit::Failure;
use terminal::output::{Report, counted, explain};
use tokio::time::Instant;
use types::{Backoff, Str};
use vltava_client::{Admin, AdminError, ErrorCode};
use wire::mirror_response::{Mirror, Topic};
use wire::{MirrorRequest, MirrorResponse};

use super::Named;
use super::describe::{report_skipped, seconds, topics, total_lag};

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Without a terminal, progress is a line this often.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// A broker reports no lag for this long after the copy was last complete.
const UNREPORTED_LAG_MS: i64 = 3_000;

/// Make the topics writable without losing a record. Waits until the source's producers and consumers have stopped.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava mirrors promote old --dry-run      shows what it would wait for
  vltava mirrors promote old --topics 'orders.*'")]
pub(super) struct Promote {
    #[command(flatten)]
    switch: Switch,
    /// How long the source's topics must have received no record.
    #[arg(long, value_name = "SECONDS", default_value_t = 3, value_parser = terminal::parse::seconds::<u32>)]
    idle: u32,
}

#[derive(Debug, Args)]
pub(super) struct Failover {
    #[command(flatten)]
    switch: Switch,
    /// Apply the copied retention and compaction configs, although the source may have changed them since.
    #[arg(long)]
    accept_retention: bool,
    /// Switch although a user that the source has deleted has a password here, or a group has consumed here.
    #[arg(long)]
    accept_differences: bool,
    /// Only practise: `vltava mirrors rejoin` later discards what was written here, and continues the copy.
    #[arg(long, conflicts_with = "accept_retention")]
    rehearse: bool,
}

#[derive(Debug, Args)]
struct Switch {
    #[command(flatten)]
    mirror: Named,
    /// Only the topics that match these regular expressions. The mirror continues with the others.
    #[arg(long, value_name = "PATTERNS", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    topics: Option<String>,
    /// Give up after this time.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = terminal::parse::seconds::<u32>)]
    wait: u32,
    /// Show the state, and switch nothing.
    #[arg(long)]
    dry_run: bool,
}

/// What the operator accepts in a failover. A promotion leaves nothing to accept.
#[derive(Clone, Copy, Debug, Default)]
struct Accepted {
    /// The copied retention and compaction configs apply, which a failover otherwise suspends.
    retention: bool,
    /// The blockers of a failover's dry run are only warnings.
    differences: bool,
}

impl Promote {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        self.switch.run(admin, "promote", Some(self.idle), Accepted::default()).await
    }
}

impl Failover {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let action = if self.rehearse { "rehearse" } else { "failover" };
        let accepted = Accepted { retention: self.accept_retention, differences: self.accept_differences };
        self.switch.run(admin, action, None, accepted).await
    }
}

impl Switch {
    /// Switches the topics of a mirror, which copies them from a source cluster: it ends the copying, and makes them
    /// writable in this cluster. `action` is `promote`, `failover` or `rehearse`. Only a promotion has `idle`, the
    /// seconds for which the source's topics must have received no record.
    async fn run(self, admin: &Admin, action: &str, idle: Option<u32>, accepted: Accepted) -> Result<Report, Failure> {
        // In a failover, the request's field `truncate` carries `--accept-retention`.
        let request = MirrorRequest {
            topics: self.topics.clone().unwrap_or_default().into(),
            dry_run: self.dry_run,
            truncate: accepted.retention,
            quiet_ms: i64::from(idle.unwrap_or(0)) * 1_000,
            ..self.mirror.request(action)
        };
        let is_failover = action == "failover";
        let response = self.repeat(admin, &request, is_failover && !accepted.differences && !self.dry_run).await;
        terminal::end_progress();
        let mut response = response?;
        if is_failover && has_differences(&response) {
            match accepted.differences {
                true => response.notes.append(&mut response.blockers),
                false => {
                    response.blockers.push("nothing was switched: resolve that, or pass --accept-differences".into())
                }
            }
        }

        let mut report = self.mirror.report(&response);
        let Some(mirror) = response.mirrors.first() else { return Ok(report) };
        report.table(&topics(mirror), "no topics");
        // This adds a line with the number of records that the source deleted before the mirror could copy them.
        report_skipped(mirror, &mut report);
        // Blockers are the reasons why the topics cannot be switched. The report already has them as errors.
        if !response.blockers.is_empty() {
            return Ok(report);
        }

        // A failover accepts the loss of what was not copied, so it only reports it. A promotion promises to lose
        // nothing, so any lag is an error, which `refuse` records. `total_lag` is `None` if a topic's lag is unknown.
        match total_lag(mirror) {
            _ if idle.is_none() => report_loss(mirror, &mut report),
            Some(lag @ 1..) => {
                let message = format!(
                    "the source has {} that were not copied: stop its producers; `vltava mirrors describe {} --partitions` has the offsets",
                    counted(lag, "record"),
                    mirror.name
                );
                report.refuse("mirror", &mirror.name, message);
            }
            _ => {}
        }

        // These lines name the kinds of cluster state that a mirror never copies.
        let lost = metadata::state::StateKind::losses(|kind| kind.mirror);
        for line in lost.iter() {
            report.line(format!("not carried: {line}"));
        }
        report.set("not_carried", lost);

        let outcome =
            if self.dry_run { "can be switched; nothing changed" } else { "can now be written in this cluster" };
        report.line(format!("mirror {}: {} {outcome}", mirror.name, counted(mirror.topics.len(), "topic")));
        if action == "rehearse" && !self.dry_run {
            report.line(format!("end the rehearsal with `vltava mirrors rejoin {} --truncate`", mirror.name));
        }
        Ok(report)
    }

    /// Repeats the request until it has no blockers, fails for good, or `--wait` ends. A dry run sends it once.
    /// With `needs_check`, a dry run comes first, and its response is the result if it has differences.
    async fn repeat(
        &self,
        admin: &Admin,
        request: &MirrorRequest,
        mut needs_check: bool,
    ) -> Result<MirrorResponse, AdminError> {
        let deadline = Instant::now() + Duration::from_secs(self.wait.into());
        let mut backoff = Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        let mut next_line = Instant::now();
        let mut printed: Vec<Str> = Vec::new();
        loop {
            let request = MirrorRequest { dry_run: request.dry_run || needs_check, ..request.clone() };
            let mut result = health::mirrors::request(admin, &request).await;
            if needs_check && let Ok(response) = &result {
                if has_differences(response) {
                    return result;
                }
                needs_check = false;
                continue;
            }
            if let Ok(response) = &mut result {
                for note in take_notes_of_switch(response, &mut printed) {
                    // The progress line is erased first. `visible` escapes the control characters in the broker's text.
                    terminal::end_progress();
                    terminal::warn(&terminal::visible(note));
                }
            }
            let reason = match &result {
                _ if self.dry_run || Instant::now() >= deadline => return result,
                Ok(response) if !response.blockers.is_empty() => progress(response),
                Err(error) if may_pass(error) => explain(error),
                _ => return result,
            };
            let line = terminal::visible(&format!("waiting: {reason}"));
            if std::io::stderr().is_terminal() {
                // The line is cut to the terminal's width, because a line that wraps cannot be overwritten.
                terminal::progress(
                    &line.chars().take(terminal::width().unwrap_or(80).saturating_sub(1)).collect::<String>(),
                );
            } else if Instant::now() >= next_line {
                terminal::note(&line);
                next_line = Instant::now() + LINE_INTERVAL;
            }
            tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await;
        }
    }
}

fn has_started(response: &MirrorResponse) -> bool {
    let is_switched = |topic: &Topic| matches!(State::named(&topic.state), State::Stopping | State::Stopped);
    response.mirrors.first().is_some_and(|mirror| mirror.topics.iter().all(is_switched))
}

/// Before its switch, only a failover's dry run has blockers. They are the differences that need a decision.
fn has_differences(response: &MirrorResponse) -> bool {
    !response.blockers.is_empty() && !has_started(response)
}

/// Only the request that starts the switch returns the notes on what is lost, so they cannot wait for the last response.
/// Returns the notes to print now. They are removed from this response and from later ones.
fn take_notes_of_switch<'a>(response: &mut MirrorResponse, printed: &'a mut Vec<Str>) -> &'a [Str] {
    let first_new = printed.len();
    let has_started = has_started(response);
    for note in &response.notes {
        // A failover suspends retention, and a later request can end that. Each response repeats the note while it
        // applies, so that note is not printed early.
        let is_final = has_started && !note.contains("--accept-retention");
        // A failback, which is a switch back to the original cluster, replaces the groups' offsets. A request that is
        // blocked afterwards has still replaced them.
        let is_only_once = is_final || note.starts_with("the failback has moved ");
        // A response without blockers is the last one, and the report prints its notes.
        if is_only_once && !response.blockers.is_empty() && !printed.contains(note) {
            printed.push(note.clone());
        }
    }
    response.notes.retain(|note| !printed.contains(note));
    &printed[first_new..]
}

/// True if a retry may succeed. INVALID_UPDATE_VERSION means that the mirror was changed at the same time, and
/// BROKER_NOT_AVAILABLE is how mirrors report a temporary failure.
fn may_pass(error: &AdminError) -> bool {
    use ErrorCode::{BrokerNotAvailable, InvalidUpdateVersion};
    !matches!(error, AdminError::Refused { code, .. } if !code.is_retriable() && !matches!(code, BrokerNotAvailable | InvalidUpdateVersion))
}

/// The lag and the first blocker. The response must have one.
fn progress(response: &MirrorResponse) -> String {
    let lag = response.mirrors.first().and_then(total_lag).filter(|lag| *lag > 0);
    let lag = lag.map(|lag| format!("{} to copy; ", counted(lag, "record"))).unwrap_or_default();
    let more = Some(response.blockers.len() - 1).filter(|more| *more > 0).map(|more| format!(" (and {more} more)"));
    format!("{lag}{}{}", response.blockers[0], more.unwrap_or_default())
}

/// The lag of the partitions whose offsets are known. The topic's own `lag_records` is -1 if any is unknown.
fn known_lag(topic: &Topic) -> i64 {
    let known = topic
        .partitions
        .iter()
        .filter(|partition| partition.end_offset >= 0 && partition.source_end_offset > partition.end_offset);
    known
        .map(|partition| partition.source_end_offset - partition.end_offset)
        .fold(0, i64::saturating_add)
        .max(topic.lag_records)
}

/// Reports what a failover may lose. Negative lags and offsets are unknown.
fn report_loss(mirror: &Mirror, report: &mut Report) {
    let missing = mirror.topics.iter().map(known_lag).fold(0, i64::saturating_add);
    let ages = || mirror.topics.iter().map(|topic| topic.lag_ms);
    // The period is known only if every topic's lag in time is.
    let period = match ages().max().filter(|_| ages().all(|ms| ms >= 0)) {
        Some(ms) => format!("in the {} s before the switch, or accepts later", seconds(ms.max(UNREPORTED_LAG_MS))),
        None => "after the last fetch".to_owned(),
    };
    report.line(format!(
        "may be lost: {} seen at the source, and whatever it accepted {period}",
        counted(missing, "record")
    ));
    let unknown: Vec<_> = mirror.topics.iter().filter(|topic| topic.lag_records < 0).map(|topic| &topic.name).collect();
    if !unknown.is_empty() {
        report.line(format!("more may be missing in {}, where the lag is not known", some_of(&unknown)));
    }
    let aborted = mirror
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|partition| partition.aborted_transactions > 0)
        .count();
    if aborted > 0 {
        let partitions = counted(aborted, "partition");
        report
            .line(format!("open transactions were aborted in {partitions}; they may be committed in other partitions"));
    }
    report.line("consumers may read again what they read after their offsets were last copied");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_of_a_slow_switch_are_printed_once_when_it_starts() {
        const LOSS: &str = "records are lost";
        const RETENTION: &str = "pass --accept-retention";
        let mut printed = Vec::new();
        // Returns the notes that are printed at once, and those that remain for the report.
        let mut respond = |state: &str, is_blocked: bool| {
            let topics = vec![Topic { state: state.into(), ..Topic::default() }];
            let mut response = MirrorResponse {
                mirrors: vec![Mirror { topics, ..Mirror::default() }],
                blockers: if is_blocked { vec!["a blocker".into()] } else { Vec::new() },
                notes: vec![LOSS.into(), RETENTION.into()],
                ..MirrorResponse::default()
            };
            let early = take_notes_of_switch(&mut response, &mut printed).to_vec();
            (early, response.notes)
        };
        let (loss, retention) = (Str::from(LOSS), Str::from(RETENTION));

        let untouched = (Vec::new(), vec![loss.clone(), retention.clone()]);
        assert_eq!(respond("mirroring", true), untouched, "the switch has not started");
        assert_eq!(respond("stopped", false), untouched, "a quick switch");

        assert_eq!(respond("stopping", true), (vec![loss], vec![retention.clone()]));
        assert_eq!(respond("stopping", true), (Vec::new(), vec![retention.clone()]));
        assert_eq!(respond("stopped", false), (Vec::new(), vec![retention]));
    }

    #[test]
    fn note_of_replaced_offsets_is_printed_although_the_promotion_is_blocked() {
        let moved = Str::from("the failback has moved group g, for example from 6 to 2 in t-0");
        let notes = vec![moved.clone(), "another note".into()];
        let mut response = MirrorResponse { blockers: vec!["a blocker".into()], notes, ..MirrorResponse::default() };
        assert_eq!(take_notes_of_switch(&mut response, &mut Vec::new()), [moved]);
    }
}

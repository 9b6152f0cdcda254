//! Request metrics by API: counts by version, errors, sizes and times.
//!
//! Recording a request needs no lookup, and allocates only for the first request of each API. Most requests complete
//! without waiting, so one duration describes them and is recorded once. Waits, throttle times and delayed sends are
//! recorded only for the requests that have them. The zeros for all other requests are added when the page is printed.

use std::sync::OnceLock;
use std::time::Duration;

use observe::{Counter, Page, Summary};
use types::ErrorCode;
use wire::{Api, UnregisterControllerResponse};

/// The one error that the broker returns and `ErrorCode` lacks.
const NEWER_ERROR: (i16, &str) =
    (UnregisterControllerResponse::CONTROLLER_ID_NOT_REGISTERED, "CONTROLLER_ID_NOT_REGISTERED");

/// The measurements of a completed request.
#[derive(Clone, Copy, Debug)]
pub struct Answered {
    pub version: i16,
    /// The length of its frame.
    pub bytes: usize,
    /// The time since the frame was fully received.
    pub took: Duration,
    /// The part of it until the request first waited for something, if it did.
    pub worked: Option<Duration>,
    /// The throttle time of the response.
    pub pause: Duration,
}

/// The request metrics of a node, indexed by API key.
#[derive(Debug)]
pub struct Requests(Vec<OnceLock<Box<OfApi>>>, FetchKinds);

/// The Fetch requests of clients, and those of other nodes. The ordinary slot of Fetch has only the errors and the late
/// sends, and `print` adds the two kinds to it.
type FetchKinds = [OnceLock<Box<OfApi>>; 2];

#[derive(Debug)]
struct OfApi {
    api: Api,
    versions: Vec<Counter>,
    /// Indexed by error code, starting at −1.
    errors: Vec<Counter>,
    /// Responses with at least one error.
    faulty: Counter,
    bytes: Summary,
    /// The times of the requests that completed without waiting.
    at_once: Summary,
    /// The times of the other requests: in total, before the first wait, and after it.
    waited: [Summary; 3],
    pauses: Summary,
    /// Responses that the socket did not accept at once.
    sent_late: Summary,
}

impl Default for Requests {
    fn default() -> Requests {
        // Vltava's own APIs have no slot and no metrics: their keys would make the table a hundred times as long.
        let highest = Api::ALL.iter().rfind(|api| !api.is_vltava_only()).map_or(0, |api| api.code());
        Requests((0..=highest).map(|_| OnceLock::new()).collect(), FetchKinds::default())
    }
}

impl Requests {
    /// The metrics of an API, which are created at its first use. `None` for Vltava's own APIs.
    fn of(&self, api: Api) -> Option<&OfApi> {
        let slot = self.0.get(usize::try_from(api.code()).ok()?)?;
        Some(slot.get_or_init(|| Box::new(OfApi::new(api))))
    }

    /// Records a completed request.
    #[cfg(test)]
    fn answered(&self, api: Api, answered: &Answered) {
        self.answered_to(false, api, answered);
    }

    /// Records a completed request. `is_peer` means that another node has sent it, which matters only for Fetch.
    pub fn answered_to(&self, is_peer: bool, api: Api, answered: &Answered) {
        let Some(of_api) = self.of(api) else { return };
        let counts = if api == Api::Fetch { self.fetches(is_peer) } else { of_api };
        counts.record(answered);
    }

    fn fetches(&self, of_peers: bool) -> &OfApi {
        self.1[usize::from(of_peers)].get_or_init(|| Box::new(OfApi::new(Api::Fetch)))
    }

    /// Counts the error codes of a response. `each_error` calls its argument with each code other than NONE.
    pub fn count_errors(&self, api: Api, each_error: impl FnOnce(&mut dyn FnMut(i16))) {
        let mut is_faulty = false;
        each_error(&mut |code| {
            if let Some(counts) = self.of(api) {
                // `from_code` maps an unknown code to a known one, so every code has a counter.
                let known = if code == NEWER_ERROR.0 { code } else { ErrorCode::from_code(code).code() };
                counts.errors[place_of(known)].add(1);
                is_faulty = true;
            }
        });
        if is_faulty && let Some(counts) = self.of(api) {
            counts.faulty.add(1);
        }
    }

    /// Records how long it took to send a response that the socket did not accept at once.
    pub fn sent_late(&self, api: i16, after: Duration) {
        let slot = usize::try_from(api).ok().and_then(|place| self.0.get(place));
        if let Some(counts) = slot.and_then(OnceLock::get) {
            counts.sent_late.record(after.as_micros() as u64);
        }
    }

    /// The processing times of these APIs' requests, without their waits.
    pub fn work_on(&self, apis: &[Api]) -> Summary {
        let all = Summary::default();
        let slots = apis.iter().filter_map(|api| self.0.get(usize::try_from(api.code()).ok()?));
        let fetches = self.1.iter().filter(|_| apis.contains(&Api::Fetch));
        for counts in slots.chain(fetches).filter_map(OnceLock::get) {
            // The second summary has the times before the first wait.
            let [_, local, _] = &counts.waited;
            all.record_all(&counts.at_once);
            all.record_all(local);
        }
        all
    }

    /// The total times of Produce requests, including the wait for replicas.
    pub fn produce_times(&self) -> Summary {
        let counts = self.0.get(Api::Produce.code() as usize).and_then(OnceLock::get);
        counts.map(|counts| together(&counts.at_once, &counts.waited[0])).unwrap_or_default()
    }

    /// The times of the Fetch requests of clients, without the wait for new records.
    pub fn consumer_fetch_times(&self) -> Summary {
        self.1[0].get().map(|counts| together(&counts.at_once, &counts.waited[1])).unwrap_or_default()
    }

    /// Prints the metrics of each API that has been used.
    pub fn print(&self, page: &mut Page) {
        for counts in self.0.iter().filter_map(OnceLock::get) {
            if counts.api != Api::Fetch {
                counts.print(counts.api.name(), page);
                counts.print_errors(page);
                continue;
            }

            // Fetch is recorded separately for consumers and followers. Kafka reports each of them, and their sum.
            let all = OfApi::new(Api::Fetch);
            for part in [counts, self.fetches(false), self.fetches(true)] {
                all.add(part);
            }
            all.print(Api::Fetch.name(), page);
            all.print_errors(page);
            self.fetches(false).print("FetchConsumer", page);
            self.fetches(true).print("FetchFollower", page);
        }
    }
}

fn error_names() -> impl Iterator<Item = (i16, &'static str)> {
    ErrorCode::ALL.iter().map(|code| (code.code(), code.name())).chain([NEWER_ERROR])
}

/// The index of an error code's counter. The codes start at -1.
fn place_of(code: i16) -> usize {
    usize::try_from(code + 1).unwrap_or(0)
}

impl OfApi {
    fn record(&self, answered: &Answered) {
        // Versions outside the API's range share a counter with the nearest one.
        let version = usize::try_from(answered.version).unwrap_or(0).min(self.versions.len() - 1);
        self.versions[version].add(1);
        self.bytes.record(answered.bytes as u64);
        let micros = |time: Duration| time.as_micros() as u64;
        match answered.worked {
            None => self.at_once.record(micros(answered.took)),
            Some(worked) => {
                // As in Kafka, the local time is that of the processing, and the remote time is that of the wait.
                let [all, local, remote] = &self.waited;
                all.record(micros(answered.took));
                local.record(micros(worked));
                remote.record(micros(answered.took.saturating_sub(worked)));
            }
        }
        if !answered.pause.is_zero() {
            self.pauses.record(micros(answered.pause));
        }
    }

    /// Adds the figures of other requests of the same API.
    fn add(&self, other: &OfApi) {
        let counters = self.versions.iter().zip(&other.versions).chain(self.errors.iter().zip(&other.errors));
        for (own, other) in counters {
            own.add(other.value());
        }
        self.faulty.add(other.faulty.value());

        self.bytes.record_all(&other.bytes);
        self.at_once.record_all(&other.at_once);
        for (own, other) in self.waited.iter().zip(&other.waited) {
            own.record_all(other);
        }
        self.pauses.record_all(&other.pauses);
        self.sent_late.record_all(&other.sent_late);
    }

    fn new(api: Api) -> OfApi {
        let counters = |count: usize| std::iter::repeat_with(Counter::default).take(count).collect();
        let codes = error_names().map(|(code, _)| place_of(code)).max().unwrap_or(0) + 1;
        OfApi {
            api,
            versions: counters(usize::try_from(*api.versions().end()).unwrap_or(0) + 1),
            errors: counters(codes),
            faulty: Counter::default(),
            bytes: Summary::default(),
            at_once: Summary::default(),
            waited: Default::default(),
            pauses: Summary::default(),
            sent_late: Summary::default(),
        }
    }

    /// Prints the counts, sizes and times under the names of Kafka's `RequestMetrics`. `request` is the value of the
    /// label `request`: the API's name, `FetchConsumer` or `FetchFollower`.
    fn print(&self, request: &str, page: &mut Page) {
        const GROUP: &str = "kafka_network_requestmetrics";
        for (version, count) in self.versions.iter().enumerate().filter(|(_, count)| count.value() > 0) {
            let version = version.to_string();
            let labels = [("request", request), ("version", version.as_str())];
            page.counter(&format!("{GROUP}_requests_total"), &labels, count.value());
        }

        let labels = [("request", request)];
        page.sizes(&format!("{GROUP}_requestbytes"), &labels, &self.bytes);
        let [all, local, remote] = &self.waited;
        let total = together(&self.at_once, all);
        // Adds a zero for each request that has no sample, so that the quantiles are those of all requests.
        let with_zeros = |samples: &Summary| {
            let zeros = Summary::default();
            zeros.record_often(0, total.count().saturating_sub(samples.count()));
            together(samples, &zeros)
        };

        let mut times = |name: &str, times: &Summary| page.times(&format!("{GROUP}_{name}"), &labels, times);
        times("totaltimems", &total);
        times("localtimems", &together(&self.at_once, local));
        times("remotetimems", &with_zeros(remote));
        times("throttletimems", &with_zeros(&self.pauses));
        times("responsesendtimems", &with_zeros(&self.sent_late));
        // The thread that reads a request also handles it and sends the response, so there are no queue times.
        let never = with_zeros(&Summary::default());
        times("requestqueuetimems", &never);
        times("responsequeuetimems", &never);
    }

    fn print_errors(&self, page: &mut Page) {
        let mut count = |error: &str, count: u64| {
            let labels = [("request", self.api.name()), ("error", error)];
            page.counter("kafka_network_requestmetrics_errors_total", &labels, count);
        };
        // Successes are not counted by themselves: they are the responses without any error.
        let responses: u64 = self.versions.iter().map(Counter::value).sum();
        count(ErrorCode::None.name(), responses.saturating_sub(self.faulty.value()));
        for (code, name) in error_names() {
            match self.errors[place_of(code)].value() {
                0 => {}
                errors => count(name, errors),
            }
        }
    }
}

fn together(some: &Summary, others: &Summary) -> Summary {
    let all = Summary::default();
    all.record_all(some);
    all.record_all(others);
    all
}

#[cfg(test)]
mod tests {
    use wire::Message;

    use super::*;
    use observe::Registry;
    use std::sync::Arc;
    use wire::{FetchResponse, fetch_response};

    fn printed(requests: Requests) -> String {
        let (registry, requests) = (Registry::default(), Arc::new(requests));
        registry.collect_with(move |page| requests.print(page));
        registry.print()
    }

    #[test]
    fn every_request_counts_once_in_each_time() {
        let requests = Requests::default();
        let ms = Duration::from_millis;
        let quick = Answered { version: 11, bytes: 100, took: ms(1), worked: None, pause: ms(0) };
        requests.answered(Api::Fetch, &quick);
        let held = Answered { version: 12, took: ms(500), worked: Some(ms(2)), pause: ms(30), ..quick };
        requests.answered(Api::Fetch, &held);
        requests.sent_late(Api::Fetch.code(), ms(7));
        let work = requests.work_on(&[Api::Fetch, Api::Produce]);
        assert_eq!((work.count(), work.sum()), (2, 3_000));
        let page = printed(requests);
        for line in [
            "requests_total{request=\"Fetch\",version=\"11\"} 1",
            "requests_total{request=\"FetchConsumer\",version=\"12\"} 1",
            "requestbytes_sum{request=\"Fetch\"} 200",
            "totaltimems_sum{request=\"Fetch\"} 501",
            "localtimems_sum{request=\"Fetch\"} 3",
            "remotetimems_sum{request=\"Fetch\"} 498",
            "remotetimems_count{request=\"Fetch\"} 2",
            "throttletimems_sum{request=\"Fetch\"} 30",
            "responsesendtimems_sum{request=\"Fetch\"} 7",
            "responsesendtimems_count{request=\"Fetch\"} 2",
            "requestqueuetimems_count{request=\"Fetch\"} 2",
            "responsequeuetimems_sum{request=\"Fetch\"} 0",
            "totaltimems_count{request=\"FetchFollower\"} 0",
        ] {
            assert!(page.contains(&format!("kafka_network_requestmetrics_{line}\n")), "{line} in\n{page}");
        }
        assert!(!page.contains("Produce"), "{page}");
    }

    #[test]
    fn newer_api_is_counted_under_its_own_name() {
        let requests = Requests::default();
        let response = UnregisterControllerResponse { error_code: 136, ..Default::default() };
        requests.count_errors(Api::UnregisterController, |see| response.each_error(see));
        let page = printed(requests);
        let line = r#"errors_total{request="UnregisterController",error="CONTROLLER_ID_NOT_REGISTERED"} 1"#;
        assert!(page.contains(line) && !page.contains("UnregisterBroker"), "{page}");
    }

    #[test]
    fn errors_are_counted_by_code_and_the_others_are_none() {
        let requests = Requests::default();
        let answered = Answered { version: 11, bytes: 1, took: Duration::ZERO, worked: None, pause: Duration::ZERO };
        for codes in [&[0, 3, 3][..], &[0]] {
            let partitions =
                codes.iter().map(|&error_code| fetch_response::Partition { error_code, ..Default::default() });
            let topic = fetch_response::Response { partitions: partitions.collect(), ..Default::default() };
            let answer = FetchResponse { responses: vec![topic], ..Default::default() };
            requests.count_errors(Api::Fetch, |see| answer.each_error(see));
            requests.answered(Api::Fetch, &answered);
        }
        let page = printed(requests);
        assert!(page.contains("errors_total{request=\"Fetch\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 2\n"), "{page}");
        assert!(page.contains("errors_total{request=\"Fetch\",error=\"NONE\"} 1\n"), "{page}");
    }
}

//! State that does not fit the topology or the committed offsets, and the remedies that the errors name.

use vltava_client::CommittedOffset;
use vltava_streams::codec::Json;
use vltava_streams::{GroupedStream, LostState, Windows};

use super::*;

type Aggregate = fn(GroupedStream<String, String>);
type Commits = Vec<(TopicPartition, CommittedOffset)>;

const MINUTE: Duration = Duration::from_mins(1);
const COUNT: Aggregate = |words| drop(words.count("counts"));
const SUM: Aggregate = |words| drop(words.aggregate("counts", I64, || 0, |_, _, _| {}));

impl App {
    async fn with_line() -> App {
        let app = App::new().await;
        app.create(&[("lines", 1)]).await;
        app.produce_lines(&["x x y"]).await;
        app
    }

    async fn start(&self, aggregate: Aggregate, config: StreamsConfig) -> Result<Streams, StreamsError> {
        let topology = Topology::new(&self.id);
        let words = topology
            .stream(self.topic("lines").as_str(), Ignore, Str)
            .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)));
        aggregate(words.group_by_key(Str, Str));
        Streams::start(topology, config).await
    }

    /// Runs until the store `counts` has these words.
    async fn count(&self, config: StreamsConfig, words: &str) {
        let streams = self.start(COUNT, config).await.unwrap();
        tokio::select! {
            () = eventually_eq(words, async || stored(&streams), Some(totals(&[words]))) => {}
            result = streams.stopped() => panic!("the instance has stopped: {result:?}"),
        }
        streams.close().await.unwrap();
    }

    /// Runs until all tasks have committed.
    async fn run(&self, aggregate: Aggregate, config: StreamsConfig) {
        let streams = self.start(aggregate, config).await.unwrap();
        streams.running().await.unwrap();
        streams.close().await.unwrap();
    }

    /// Runs until a store has a row.
    async fn fill(&self, aggregate: Aggregate, config: StreamsConfig, store: &str) {
        let streams = self.start(aggregate, config).await.unwrap();
        streams.running().await.unwrap();
        self.read(&format!("{store}-changelog"), |records| !records.is_empty()).await;
        streams.close().await.unwrap();
    }

    async fn error(&self, aggregate: Aggregate, config: StreamsConfig) -> StreamsError {
        match self.start(aggregate, config).await {
            Ok(streams) => failure(&streams).await,
            Err(error) => error,
        }
    }

    async fn expect_stop(&self, config: StreamsConfig, text: &str) {
        let error = self.error(COUNT, config).await;
        assert!(matches!(&error, StreamsError::LostState(message) if message.contains(text)), "{error}");
    }

    async fn commits(&self) -> Commits {
        let listed = self.admin().list_group_offsets(&self.id, None).await.unwrap();
        listed.into_iter().map(|(input, commit)| (input, commit.unwrap().unwrap())).collect()
    }

    async fn commit(&self, commits: Commits) {
        self.admin().alter_group_offsets(&self.id, commits).await.unwrap().into_values().for_each(Result::unwrap);
    }

    /// Does what `kafka-streams-application-reset` does.
    async fn reset(&self) {
        self.commit(vec![(TopicPartition::new(self.topic("lines").as_str(), 0), CommittedOffset::new(0))]).await;
        self.admin().delete_topics(["counts-changelog", "counts-repartition"].map(|it| self.topic(it))).await;
    }

    /// Another cluster with these offsets and topics, whose records keep their offsets.
    async fn copy(&self, commits: &Commits, topics: &[&str]) -> App {
        let copy = App { id: self.id.clone(), ..App::new().await };
        copy.create(&[("lines", 1), ("counts-repartition", 1), ("counts-changelog", 1)]).await;
        let config = ProducerConfig { transactional_id: Some("copy".into()), ..ProducerConfig::new(&*copy.servers) };
        let producer = Producer::new(config).unwrap();
        producer.init_transactions().await.unwrap();
        for name in topics {
            let (topic, records) = (self.topic(name), self.read(name, |_| true).await);
            if *name == "lines" {
                copy.produce_lines(&Vec::from_iter(records.iter().map(|it| text(it.value.as_deref())))).await;
                continue;
            }
            for transaction in records.chunk_by(|a, b| a.offset + 1 == b.offset) {
                let records = transaction.iter().map(|it| ProducerRecord {
                    key: it.key.as_deref(),
                    value: it.value.as_deref(),
                    ..ProducerRecord::to(&topic)
                });
                producer.begin_transaction().unwrap();
                producer.send_all(&Vec::from_iter(records)).await.unwrap().written().await.unwrap();
                producer.commit_transaction().await.unwrap();
            }
        }
        copy.commit(commits.clone()).await;
        copy
    }

    fn exact(&self, instance: &str, action: LostState) -> StreamsConfig {
        let mut config = self.config(instance).exactly_once();
        config.lost_state = action;
        config
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn changed_store_fails_the_start_on_a_new_machine_until_a_remedy_is_applied() {
    simulate();
    let app = App::with_line().await;
    app.count(app.config("a"), "x x y").await;
    let windowed: Aggregate =
        |words| drop(words.windowed_by(Windows::tumbling(MINUTE).grace(Duration::ZERO)).count("counts"));
    let longer: Aggregate =
        |words| drop(words.windowed_by(Windows::tumbling(MINUTE * 5).grace(Duration::ZERO)).count("counts"));
    let renamed: Aggregate = |words| drop(words.count("totals"));
    let changes: [(Aggregate, &str); 4] = [
        (windowed, "store counts was built with layout `key-value`, but now has `window`"),
        (SUM, "operator `count`, but now has `aggregate`"),
        (|words| drop(words.aggregate("counts", Json, || 0, |_, _, _| {})), "value codec `I64`, but now has `Json`"),
        (renamed, "store counts is gone, and store totals would start empty"),
    ];
    let expect_change = async |aggregate, text: &str| {
        let error = app.start(aggregate, app.config("new")).await.unwrap_err();
        assert!(matches!(&error, StreamsError::ChangedStore(message) if message.contains(text)), "{error}");
    };
    for (aggregate, text) in changes {
        expect_change(aggregate, text).await;
    }
    app.count(app.config("new"), "x x y").await;

    app.reset().await;
    app.fill(windowed, app.config("a"), "counts").await;
    expect_change(longer, "windows `tumbling 60000 ms`, but now has `tumbling 300000 ms`").await;

    let mut accepting = app.config("a");
    accepting.accepts_changed_stores = true;
    app.run(renamed, accepting).await;
    app.produce_lines(&["z"]).await;
    app.fill(renamed, app.config("a"), "totals").await;
    expect_change(windowed, "store totals is gone").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn state_without_a_saved_definition_opens() {
    simulate();
    let app = App::with_line().await;
    app.count(app.config("a"), "x x y").await;
    // Kafka Streams writes this metadata.
    let plain = |(input, commit): (_, CommittedOffset)| {
        (input, CommittedOffset { metadata: "AgAAAAAAAAAK".to_owned(), ..commit })
    };
    app.commit(app.commits().await.into_iter().map(plain).collect()).await;
    app.produce_lines(&["y"]).await;
    app.count(app.config("a"), "x x y y").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn empty_store_may_change_all_but_its_layout() {
    simulate();
    let app = App::new().await;
    app.create(&[("lines", 1)]).await;
    app.run(|words| drop(words.count("totals")), app.config("a")).await;
    app.run(SUM, app.config("a")).await;
    let windowed: Aggregate =
        |words| drop(words.windowed_by(Windows::tumbling(MINUTE).grace(Duration::ZERO)).count("counts"));
    assert!(app.error(windowed, app.config("a")).await.to_string().contains("layout `key-value`"));
    app.produce_lines(&["x x y"]).await;
    app.count(app.config("a"), "x x y").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn local_store_shows_a_change_after_the_offsets_were_reset() {
    simulate();
    let app = App::with_line().await;
    app.count(app.config("a"), "x x y").await;
    let bare = |(input, commit): (_, CommittedOffset)| (input, CommittedOffset::new(commit.offset));
    app.commit(app.commits().await.into_iter().map(bare).collect()).await;
    let error = app.error(SUM, app.config("a")).await;
    assert!(matches!(&error, StreamsError::ChangedStore(message) if message.contains("operator `count`")), "{error}");
    app.count(app.config("a"), "x x y").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn positions_that_kafka_streams_has_copied_into_its_commits_are_ignored() {
    simulate();
    let app = App::with_line().await;
    app.count(app.exact("a", LostState::Stop), "x x y").await;
    let earlier = app.commits().await;
    app.produce_lines(&["y"]).await;
    app.count(app.exact("a", LostState::Stop), "x x y y").await;
    let copied = |((input, commit), (_, old)): ((_, CommittedOffset), (_, CommittedOffset))| {
        (input, CommittedOffset { metadata: old.metadata, ..commit })
    };
    app.commit(app.commits().await.into_iter().zip(earlier).map(copied).collect()).await;
    app.produce_lines(&["z"]).await;
    app.count(app.exact("a", LostState::Stop), "x x y y z").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn changelog_that_is_newer_than_the_offsets_stops_an_exactly_once_application() {
    simulate();
    let app = App::with_line().await;
    app.count(app.exact("a", LostState::Stop), "x x y").await;
    let earlier = app.commits().await;
    app.produce_lines(&["y"]).await;
    app.count(app.exact("a", LostState::Stop), "x x y y").await;
    app.commit(earlier).await;
    app.expect_stop(app.exact("new", LostState::Stop), "is newer than the committed offsets").await;
    app.reset().await;
    app.count(app.exact("a", LostState::Stop), "x x y y").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn application_continues_in_another_cluster_only_if_its_topics_fit_the_offsets() {
    simulate();
    const ALL: [&str; 3] = ["lines", "counts-repartition", "counts-changelog"];
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let app = App::with_line().await;
    app.count(app.exact("a", LostState::Stop), "x x y").await;
    let commits = app.commits().await;

    let copy = app.copy(&commits, &ALL).await;
    copy.produce_lines(&["z"]).await;
    copy.count(copy.exact("a", LostState::Stop), "x x y z").await;

    let copy = app.copy(&commits, &ALL[..2]).await;
    copy.expect_stop(copy.config("a"), "the changelog of store counts, is empty").await;
    copy.reset().await;
    copy.count(copy.config("a"), "x x y").await;

    let copy = app.copy(&commits, &ALL[..2]).await;
    let local = app.directory.path().join("a");
    copy.count(copy.exact("a", LostState::Rewrite).state_dir(&local), "x x y").await;
    copy.count(copy.exact("new", LostState::Stop), "x x y").await;

    let copy = app.copy(&commits, &ALL[..1]).await;
    copy.expect_stop(copy.config("a"), "ends at 0, before the offset").await;
    copy.produce_lines(&["a b c d e f g"]).await;
    copy.count(copy.exact("a", LostState::Accept), "a b c d e f g").await;

    app.produce_lines(&["y"]).await;
    app.count(app.exact("b", LostState::Stop), "x x y y").await;
    let mut lowered = commits.clone();
    for (_, commit) in &mut lowered {
        commit.offset -= 1;
    }
    let copy = app.copy(&lowered, &ALL).await;
    copy.expect_stop(copy.exact("a", LostState::Stop), "is newer than the committed offsets").await;
    let copy = app.copy(&commits, &ALL).await;
    copy.expect_stop(copy.exact("a", LostState::Stop), "is newer than the committed offsets").await;
    copy.count(copy.exact("a", LostState::Accept), "x x y y y y").await;
    copy.count(copy.exact("a", LostState::Stop), "x x y y y y").await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn reset_or_expired_offsets_beside_old_state_stop_the_application() {
    simulate();
    for (reset, problem) in [("lines", "lines were reset"), ("", "have expired or were reset")] {
        let app = App::with_line().await;
        app.count(app.default_config("a"), "x x y").await;
        let chosen = app.commits().await.into_iter().filter(|(input, _)| input.topic.ends_with(reset));
        let rewound = |(input, commit): (TopicPartition, CommittedOffset)| {
            let offset = if input.topic.ends_with("lines") { 0 } else { commit.offset };
            (input, CommittedOffset::new(offset))
        };
        app.commit(chosen.map(rewound).collect()).await;
        app.expect_stop(app.default_config("new"), problem).await;
        app.count(app.exact("a", LostState::Accept), "x x y x x y").await;
        app.count(app.default_config("a"), "x x y x x y").await;
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn new_store_fails_the_start_only_if_it_has_missed_input() {
    simulate();
    let app = App::with_line().await;
    app.count(app.default_config("a"), "x x y").await;
    let beside: Aggregate = |words| drop((words.count("counts"), words.count("more")));
    let behind: Aggregate = |words| {
        let counts = words.count("counts").updates();
        counts.group_by(Str, I64, |_, count| count.to_string()).count("more");
    };
    for aggregate in [beside, behind] {
        let error = app.start(aggregate, app.default_config("a")).await.unwrap_err();
        assert!(matches!(&error, StreamsError::ChangedStore(text) if text.contains("more is new")), "{error}");
    }

    app.create(&[("rows", 1)]).await;
    let topology = app.word_count("counts".into());
    topology.table::<String, String>(&app.topic("rows"), "table", Str, Str);
    let streams = Streams::start(topology, app.default_config("a")).await.unwrap();
    streams.run_until(streams.running()).await.unwrap();
}

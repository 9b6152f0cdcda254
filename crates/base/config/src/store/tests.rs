//! The keys of the store, of Aiven's plug-in, and of tiered and diskless topics.

use super::*;
use crate::{
    BrokerLayers, RemoteOptions, Settings, TopicOptions, resolve_topic, validate_topic, validate_topic_change,
};

const AIVEN: &str = "remote.log.storage.system.enable=true \
                     remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager \
                     rsm.config.storage.backend.class=io.aiven.kafka.tieredstorage.storage.";

/// `~` abbreviates `rsm.config.`.
fn pairs(text: &str) -> Pairs {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(key, value)| (key.replace('~', "rsm.config."), value.to_owned())).collect()
}

fn node(text: &str) -> Result<(Settings, Vec<Warning>), Vec<ConfigError>> {
    Settings::from_properties(&[Settings::zero_configuration_properties(), Vec::from_iter(pairs(text))].concat())
}

#[test]
fn a_url_gives_the_bucket_and_the_prefix() {
    for (url, bucket, prefix) in [
        ("s3://b", "b", ""),
        ("s3://b/", "b", ""),
        ("gs://b/p/q", "b", "p/q/"),
        ("az://b/p/", "b", "p/"),
        ("file:///a/b", "/a/b", ""),
        ("file://./a", "./a", ""),
    ] {
        let store = node(&format!("{URL}={url}")).unwrap().0.store().unwrap();
        assert_eq!((&*store.url, &*store.bucket, &*store.prefix), (url.trim_end_matches('/'), bucket, prefix));
    }
    assert_eq!(Settings::zero_configuration().store(), None);
}

#[test]
fn invalid_values_name_their_key_and_show_no_secret() {
    let urls = ["b/p", "s3://", "s3://id:s3/cret@b", "az://c?sig=s3cret", "https://host/b", "file://a", "s3://h:9/b"];
    let endpoints = ["host:9000", "http://", "http://h:99999", "http://id:s3cret@h", "http://h/?s3cret"];
    let others = [(REGION, "a/b"), (TOKEN, "s3cret\u{e9}"), ("rlmm.config.remote.log.metadata.topic.min.isr", "0")];
    for (key, text) in urls.map(|it| (URL, it)).into_iter().chain(endpoints.map(|it| (ENDPOINT, it))).chain(others) {
        let error = node(&format!("{URL}=s3://b {key}={text}")).unwrap_err().remove(0);
        assert!(error.key() == key && !error.to_string().contains("cret"), "{text}: {error}");
    }
    assert_eq!(node(&format!("{URL}=s3://b {KEY_ID}=id")).unwrap_err()[0].key(), SECRET);
}

#[test]
fn aivens_keys_equal_ours() {
    for (theirs, ours) in [
        (
            "s3.S3Storage ~storage.s3.bucket.name=b ~key.prefix=p/ ~storage.s3.region=r \
             ~storage.s3.endpoint.url=http://[::1]:9/ ~storage.aws.access.key.id=i ~storage.aws.secret.access.key=s",
            format!("s3://b/p {REGION}=r {ENDPOINT}=http://[::1]:9 {KEY_ID}=i {SECRET}=s"),
        ),
        (
            "gcs.GcsStorage ~storage.gcs.bucket.name=b ~storage.gcs.credentials.path=/k",
            format!("gs://b {OPTION_PREFIX}application.credentials=/k"),
        ),
        (
            "azure.AzureBlobStorage ~storage.azure.container.name=c \
             ~storage.azure.connection.string=AccountName=a;AccountKey=aw==;EndpointSuffix=example",
            format!("az://c {KEY_ID}=a {SECRET}=aw== {ENDPOINT}=https://a.blob.example"),
        ),
        ("filesystem.FileSystemStorage ~storage.root=/a", "file:///a".to_owned()),
    ] {
        let (theirs, ours) = (node(&format!("{AIVEN}{theirs}")).unwrap(), node(&format!("{URL}={ours}")).unwrap());
        assert_eq!(theirs.0.store().unwrap(), ours.0.store().unwrap());
        assert_eq!([theirs.1, ours.1].concat(), []);
    }
}

#[test]
fn an_unreadable_layout_never_gives_a_store() {
    for key in [
        "~encryption.enabled=TRUE",
        "~segment.format=iceberg",
        "remote.log.storage.manager.class.name=Other",
        "remote.log.metadata.manager.class.name=Other",
    ] {
        let file = format!("{AIVEN}filesystem.FileSystemStorage ~storage.root=/a {key}");
        let (settings, warnings) = node(&file).unwrap();
        assert_eq!(settings.store(), None);
        assert!(warnings.iter().any(|warning| warning.to_string().contains("has no object store")), "{key}");
        assert!(node(&format!("{file} {URL}=file:///a")).is_err(), "{key}");
    }
}

#[test]
fn the_stores_memory_comes_out_of_the_other_limits() {
    let [with, without] = ["file:///a", ""].map(|url| node(&format!("{URL}={url}")).unwrap().0.on_machine(2 << 30));
    assert_eq!(with.get_long("vltava.store.cache.bytes"), 96 << 20);
    assert_eq!([with, without].map(|it| it.get_long("vltava.work.memory.bytes") >> 20), [131, 192]);
    let smallest = node(&format!("{URL}=file:///a")).unwrap().0.on_machine(0);
    assert_eq!(smallest.get_long("vltava.store.max.segments"), 100_824);
}

#[test]
fn a_diskless_topic_has_and_shows_its_own_defaults() {
    let (settings, nothing) = (Settings::zero_configuration(), Pairs::new());
    let layers = BrokerLayers { dynamic_broker: &nothing, dynamic_default: &nothing, settings: &settings };
    for (own, local) in
        [("", 300_000), ("retention.ms=-1", 300_000), ("retention.ms=9", -2), ("local.retention.ms=7", 7)]
    {
        let own = pairs(&format!("diskless.enable=true {own}"));
        let options = TopicOptions::resolve(&own, |name| layers.value(name));
        assert!(options.remote_storage_enable);
        assert_eq!((options.segment_bytes, options.local_retention_ms), (128 << 20, local));
        assert_eq!(resolve_topic("local.retention.ms", &own, &layers).unwrap().value, Some(local.to_string()));
    }
}

#[test]
fn either_copy_lag_makes_a_segment_due() {
    let options = |own: &str| RemoteOptions::resolve(&pairs(&format!("remote.storage.enable=true {own}")), |_| None);
    assert!(options("").is_due(0, 0));
    let late = options("remote.copy.lag.ms=-1 local.retention.ms=10 retention.bytes=100");
    assert_eq!([late.is_due(9, 99), late.is_due(10, 0), late.is_due(0, 100)], [false, true, true]);
}

#[test]
fn topic_changes_follow_kafkas_rules() {
    let settings = node("vltava.store.url=file:///a").unwrap().0;
    let change = |topic, before, after: &str| {
        validate_topic(&pairs(after), |_| None)?;
        validate_topic_change(topic, &pairs(before), &pairs(after), &settings)
    };
    let (tiered, diskless) = ("remote.storage.enable=true", "diskless.enable=true");
    for (added, rejected) in [
        ("cleanup.policy=compact", None),
        ("remote.log.copy.disable=true", None),
        ("remote.log.copy.disable=true local.retention.ms=5", Some("local.retention.ms")),
        ("remote.log.copy.disable=true diskless.enable=true", Some("diskless.enable")),
        ("remote.copy.lag.bytes=6 retention.bytes=5", Some("remote.copy.lag.bytes")),
        ("remote.storage.enable=false", Some("remote.storage.enable")),
        ("remote.storage.enable=false remote.log.delete.on.disable=true", None),
    ] {
        let error = change("t", tiered, &format!("{tiered} {added}")).err();
        assert_eq!(error.as_ref().map(ConfigError::key), rejected, "{added}");
    }
    assert_eq!(change("t", "", diskless).unwrap(), [("remote.storage.enable", "true")]);
    assert!(change("t", diskless, "").is_err() && change("__consumer_offsets", "", tiered).is_err());
    assert!(validate_topic_change("t", &pairs(""), &pairs(diskless), &Settings::zero_configuration()).is_err());
}

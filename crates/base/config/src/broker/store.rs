//! The object store, diskless topics and the backup. Apache Kafka has none of these keys.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "vltava.store.url" Str = Is(""), Any, High, ReadOnly, Yes;
        "The object store for tiered topics, diskless topics and the backup: `s3://bucket/prefix`, \
         `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`. Set it on every broker and controller."
    "vltava.store.endpoint" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The http or https URL of a compatible store, such as MinIO. An empty value selects the provider's own."
    "vltava.store.region" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The region of an S3 bucket. An empty value means us-east-1, or `AWS_REGION` if no secret key is set here."
    "vltava.store.access.key.id" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The access key id for S3, or the account name for Azure."
    "vltava.store.secret.access.key" Password = Null, Any, Medium, ReadOnly, Yes;
        "The secret access key for S3, the account key for Azure, or the JSON key of a Google service account. \
         Without it or a token, the node uses the provider's environment variables and then the machine's role."
    "vltava.store.session.token" Password = Null, Any, Low, ReadOnly, Yes;
        "The session token for S3, a SAS token for Azure, or a bearer token for Google."
    "vltava.store.request.timeout.ms" Int = Is("30000"), AtLeast(1), Low, ReadOnly, Yes;
        "The timeout of one request to the store, including its immediate retries, in milliseconds."
    "vltava.store.cache.bytes" Long = Is("8589934592"), AtLeast(16777216), Medium, ReadOnly, Yes;
        "The memory limit for records and indexes that were read from the store, in bytes."
    "vltava.store.buffer.bytes" Long = Is("8589934592"), AtLeast(25165824), Medium, ReadOnly, Yes;
        "The memory limit for records on their way to or from the store, in bytes. Uploads of segments may use half \
         of it, uploads of WAL objects a quarter, and downloads of WAL objects a quarter."
    "vltava.store.max.segments" Int = Is("50000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The limit on the remote segments of the whole cluster, which every broker keeps in memory. At the limit, \
         this broker copies no further segments, and they stay on the disks."
    "vltava.diskless.direct" Str = Is("never"), OneOf(&["never", "auto", "always"]), Medium, ClusterWide, Yes;
        "The default of the topic key with the same name."
    "vltava.diskless.interval.ms" Int = Is("250"), Between(1, 10000), Medium, ReadOnly, Yes;
        "How long a broker collects records of diskless topics for one upload, in milliseconds."
    "vltava.diskless.object.bytes" Int = Is("8388608"), Between(1024, 67108864), Low, ReadOnly, Yes;
        "The size at which a broker uploads the collected records before the interval ends, in bytes."
    "vltava.diskless.backlog.ms" Int = Is("30000"), AtLeast(1), Low, ReadOnly, Yes;
        "How long records of a diskless topic may wait for their upload before producers get a retriable error, in \
         milliseconds."
    "vltava.backup.enable" Bool = Is("true"), Any, Medium, ReadOnly, Yes;
        "Whether a node with a store uploads the metadata and group offsets that `vltava restore` needs. The metadata \
         contains SCRAM credentials and dynamically configured passwords."
    "vltava.backup.all.topics" Bool = Is("false"), Any, High, ClusterWide, Yes;
        "Whether the controller puts the records of all existing and later topics into the backup, by making them \
         diskless in the mode `always`. A topic with `diskless.enable=false` stays out. Turning this off changes no \
         topic. A topic that cannot be added raises the condition `topic-not-backed-up`."
    "vltava.backup.metadata.interval.ms" Int = Is("10000"), AtLeast(1), Low, ReadOnly, Yes;
        "The longest time between a change of the metadata and its upload, in milliseconds."
    "vltava.backup.offsets.interval.ms" Int = Is("60000"), AtLeast(1), Low, ReadOnly, Yes;
        "How often a broker uploads changed group offsets and log start offsets, in milliseconds."
};

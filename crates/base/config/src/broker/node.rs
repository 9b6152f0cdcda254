//! Node and roles: the node's id, its process roles, startup and shutdown.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "process.roles" List = Required, EachOf(&["broker", "controller"]), High, ReadOnly, Yes;
        "The roles of this node: `broker`, `controller`, or both."
    "node.id" Int = Required, AtLeast(0), High, ReadOnly, Yes;
        "The id of this node, unique among all brokers and controllers of the cluster."
    "broker.id" Int = Is("-1"), Any, High, ReadOnly, Yes;
        "The legacy name of `node.id`. If both are set, they must be equal."
    "broker.rack" Str = Null, Any, Medium, ReadOnly, Yes;
        "The rack or zone of this broker. It is reported to clients and used for rack-aware replica placement."
    "initial.broker.registration.timeout.ms" Int = Is("60000"), Any, Medium, ReadOnly, WAITS_FOR_QUORUM;
        "How long a starting broker waits to register with the controller before it exits, in milliseconds."
    "broker.heartbeat.interval.ms" Int = Is("2000"), Any, Medium, ReadOnly, Yes;
        "How often a broker sends heartbeats to the controller, in milliseconds."
    "broker.session.timeout.ms" Int = Is("9000"), Any, Medium, ReadOnly, Yes;
        "How long the controller waits for a heartbeat before it fences a broker, in milliseconds."
    "controlled.shutdown.enable" Bool = Is("true"), Any, Medium, ReadOnly, Yes;
        "Whether a broker moves its partition leaderships to other brokers before it shuts down."
    "server.max.startup.time.ms" Long = Is("9223372036854775807"), AtLeast(0), Internal, ReadOnly, UNBOUNDED;
        "The maximum time that startup can take before the node exits, in milliseconds."
    "background.threads" Int = Is("10"), AtLeast(1), High, ClusterWide, THREADS;
        "The number of threads for background tasks such as retention."
    "config.providers" List = Is(""), Any, Low, ClusterWide, Yes;
        "The names of the providers that resolve `${provider:path:key}` in configuration values. Each needs a \
         `config.providers.<name>.class`."
    "alter.config.policy.class.name" Class = Null, Any, Low, ReadOnly, JVM;
        "The policy class that validates configuration changes."
    "create.topic.policy.class.name" Class = Null, Any, Low, ReadOnly, JVM;
        "The policy class that validates topic creation."
    "unstable.api.versions.enable" Bool = Is("false"), Any, Internal, ReadOnly, UNSTABLE;
        "Whether unstable API versions are enabled."
    "unstable.feature.versions.enable" Bool = Is("false"), Any, Internal, ReadOnly, UNSTABLE;
        "Whether unstable feature levels are enabled."
};

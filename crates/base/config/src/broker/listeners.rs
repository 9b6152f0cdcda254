//! Listeners and connections: bind addresses, advertised addresses and per-client limits.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "listeners" List = Is("PLAINTEXT://:9092"), Any, High, PerBroker, Yes;
        "The addresses to listen on, as a comma-separated list of `NAME://host:port`. An empty host binds to the \
         default address of all interfaces. Only the value in the configuration file takes effect."
    "advertised.listeners" List = Null, Any, High, ReadOnly, Yes;
        "The addresses advertised to clients. If not set, `listeners` is used."
    "listener.security.protocol.map" Str =
        Is("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"), Any, Low, PerBroker, Yes;
        "Maps listener names to security protocols, as a comma-separated list of `NAME:PROTOCOL`."
    "inter.broker.listener.name" Str = Null, Any, Medium, ReadOnly, Yes;
        "The listener used for communication between brokers."
    "security.inter.broker.protocol" Str = Is("PLAINTEXT"), OneOf(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]),
        Medium, ReadOnly, Yes;
        "Selects the inter-broker listener by its security protocol. Set either this or `inter.broker.listener.name`."
    "early.start.listeners" List = Null, Any, High, ReadOnly, LOADED;
        "Listeners that accept requests before the authorizer has loaded its ACLs."
    "connections.max.idle.ms" Long = Is("600000"), Any, Medium, ReadOnly, Yes;
        "Connections that are idle for this long are closed, in milliseconds. A negative value disables the timeout."
    "connections.max.reauth.ms" Long = Is("0"), Any, Medium, ReadOnly, Yes;
        "The lifetime of an authenticated session before the client must re-authenticate, in milliseconds. 0 means no \
         limit."
    "connection.failed.authentication.delay.ms" Int = Is("100"), AtLeast(0), Low, ReadOnly, Yes;
        "The delay before the response to a failed authentication, in milliseconds."
    "max.connections" Int = Is("100000"), AtLeast(0), Medium, ClusterWide, Yes;
        "The maximum number of open connections on the node (excluding controller connections) and on each listener. \
         Kafka's default is 2147483647; Vltava's is 100000, so that unauthenticated connections cannot exhaust \
         memory."
    "max.connections.per.ip" Int = Is("2147483647"), AtLeast(0), Medium, ClusterWide, Yes;
        "The maximum number of open connections from one IP address."
    "max.connections.per.ip.overrides" Str = Is(""), AddressCounts, Medium, ClusterWide, Yes;
        "Per-address overrides of `max.connections.per.ip`, as a comma-separated list of `address:count`."
    "max.connection.creation.rate" Int = Is("2147483647"), AtLeast(0), Medium, ClusterWide, Yes;
        "The maximum number of new connections per second, for the node and for each listener. Further connections \
         wait to be accepted."
    "num.network.threads" Int = Is("3"), AtLeast(1), High, ClusterWide, THREADS;
        "The number of threads that read requests and send responses."
    "num.io.threads" Int = Is("8"), AtLeast(1), High, ClusterWide, THREADS;
        "The number of threads that process requests."
    "queued.max.requests" Int = Is("500"), AtLeast(1), High, ReadOnly, NO_QUEUE;
        "The maximum number of queued requests."
    "queued.max.request.bytes" Long = Is("-1"), Any, Medium, ReadOnly, Yes;
        "The maximum total size of received requests in memory, in bytes. With -1, only `vltava.request.memory.bytes` \
         applies."
    "request.timeout.ms" Int = Is("30000"), Any, High, ReadOnly, Yes;
        "How long this node waits for a response from another node, in milliseconds."
    "socket.connection.setup.timeout.ms" Long = Is("10000"), Any, Medium, ReadOnly, Yes;
        "The initial timeout for connecting to another node, in milliseconds."
    "socket.connection.setup.timeout.max.ms" Long = Is("30000"), Any, Medium, ReadOnly, ONE_TIMEOUT;
        "The maximum connection timeout after repeated failures, in milliseconds."
    "socket.listen.backlog.size" Int = Is("4096"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of pending connections on a listener. Kafka's default is 50; Vltava's is 4096, so that \
         connections are not dropped when many clients reconnect at once."
    "socket.receive.buffer.bytes" Int = Is("102400"), Any, High, ReadOnly, Yes;
        "The socket receive buffer (SO_RCVBUF), in bytes. -1 uses the operating system's default."
    "socket.send.buffer.bytes" Int = Is("102400"), Any, High, ReadOnly, Yes;
        "The socket send buffer (SO_SNDBUF), in bytes. -1 uses the operating system's default."
    "socket.request.max.bytes" Int = Is("104857600"), AtLeast(1), High, ReadOnly, Yes;
        "The maximum size of a request, in bytes. The node closes a connection that sends a larger one."
};

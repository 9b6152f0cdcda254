//! Source compatibility with released versions. User code may list every field of a configuration in a struct literal,
//! and every variant of an error in a match.
//!
//! Do not extend these lists. A new key belongs in a `non_exhaustive` struct, and a new failure in an existing variant.

use vltava_client::*;

/// Writes the struct as a literal without `..`, which fails to compile if the struct gains a field.
macro_rules! assert_fields {
    ($name:ident: $($field:ident)*) => {
        let default = $name::default();
        let expected = format!("{default:?}");
        assert_eq!(format!("{:?}", $name { $($field: default.$field),* }), expected);
    };
}

/// Writes a match without `_`, which fails to compile if the enum gains a variant.
macro_rules! assert_variants {
    ($name:ident: $($variant:ident)*) => {
        const _: fn(&$name) = |value| match value {
            $($name::$variant { .. })|* => {}
        };
    };
}

assert_variants!(ConfigError: Missing Invalid Conflict Unsupported);
assert_variants!(KeyWarning: Unknown WithoutEffect);
assert_variants!(SecurityProtocol: Plaintext Ssl SaslPlaintext SaslSsl);
assert_variants!(ConnectFailure:
    UnknownHost Refused Unreachable ConnectTimeout Silent ClosedAtOnce ClosedInTlsHandshake Tls NoTls TlsHandshake
    Authentication NoToken Configuration NotKafka ControllerPort BrokerPort Handshake
);
assert_variants!(RequestError:
    Connect Disconnected TimedOut Unsupported Inexpressible Malformed UnknownNode Metadata Closed
);
assert_variants!(AdminError: Request Refused TimedOut Unanswered Invalid);
assert_variants!(ConsumerError:
    WrongUse NoOffset OffsetOutOfRange Truncated Corrupt Partition Topic Group Commit Admin Request TimedOut
);
assert_variants!(CommitError: NoGroup Fenced Rebalancing Refused Request TimedOut Dropped);
assert_variants!(SendError:
    Topic Metadata NoPartition InvalidTimestamp TooLarge BufferFull TimedOut Refused Request Batch Transaction Aborted
    Closed
);
assert_variants!(TransactionError: WrongState Abortable Fatal TimedOut);

#[test]
fn configurations_have_the_released_fields() {
    assert_fields!(ClientConfig:
        bootstrap_servers client_id request_timeout retry_backoff retry_backoff_max reconnect_backoff
        reconnect_backoff_max connection_setup_timeout connection_setup_timeout_max connections_max_idle
        metadata_max_age metadata_recovery_strategy metadata_rebootstrap_trigger send_buffer bootstrap_connect_timeout
        receive_buffer security_protocol sasl_mechanism sasl_jaas_config sasl_username sasl_password
        sasl_login_callback_handler_class sasl_token_endpoint sasl_token sasl_client_id sasl_client_secret sasl_scope
        sasl_header_urlencode sasl_login_connect_timeout sasl_login_read_timeout sasl_login_retry_backoff
        sasl_login_retry_backoff_max sasl_login_refresh_window_factor sasl_login_refresh_window_jitter
        sasl_login_refresh_min_period_seconds sasl_login_refresh_buffer_seconds ssl_truststore_location
        ssl_truststore_password ssl_truststore_type ssl_truststore_certificates ssl_keystore_location
        ssl_keystore_password ssl_keystore_type ssl_keystore_key ssl_keystore_certificate_chain ssl_key_password
        ssl_certificate_location ssl_key_location ssl_endpoint_identification ssl_enabled_protocols ssl_cipher_suites
        dns_lookup
    );
    assert_fields!(ProducerConfig:
        client acks idempotence transactional_id transaction_timeout two_phase_commit batch_size linger buffer_memory
        max_block max_request_size max_in_flight delivery_timeout retries compression gzip_level lz4_level zstd_level
        partitioner ignore_keys adaptive_partitioning availability_timeout metadata_max_idle
    );
    assert_fields!(ConsumerConfig:
        client group_id group_instance_id group_protocol group_remote_assignor client_rack session_timeout
        heartbeat_interval max_poll_interval max_poll_records assignment_strategies offset_reset auto_commit
        auto_commit_interval isolation_level fetch_min_bytes fetch_max_bytes fetch_max_wait max_partition_fetch_bytes
        check_crcs allow_auto_create_topics exclude_internal_topics api_timeout
    );
    assert_fields!(AdminConfig: client bootstrap_controllers api_timeout retries);
}

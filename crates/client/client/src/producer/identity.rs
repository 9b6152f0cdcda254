//! The producer id and epoch, which brokers use with sequence numbers to detect duplicate batches (KIP-98).

use wire::InitProducerIdRequest;

use tokio::time::Instant;
use types::ErrorCode;

use crate::cluster::{Cluster, error_of};
use crate::connection::RequestError;

/// A producer's id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

impl Identity {
    /// The identity of a producer that is not idempotent.
    pub(super) const NONE: Identity = Identity { id: -1, epoch: -1 };

    /// The same id with the next epoch, or `None` if the epochs are exhausted and a new id is needed.
    pub(super) fn bumped(self) -> Option<Identity> {
        // The coordinator reserves the last epoch for fencing.
        let epoch = self.epoch.checked_add(1).filter(|epoch| *epoch < i16::MAX)?;
        Some(Identity { epoch, ..self })
    }
}

/// Why InitProducerId failed.
#[derive(Clone, Debug)]
pub(super) enum InitProducerIdError {
    Request(RequestError),
    Rejected(ErrorCode),
}

impl InitProducerIdError {
    pub(super) fn is_retriable(&self) -> bool {
        match self {
            InitProducerIdError::Request(error) => error.is_retriable(),
            InitProducerIdError::Rejected(code) => code.is_retriable(),
        }
    }
}

/// A fresh identity for an idempotent producer without transactions, from any broker.
pub(super) async fn fetch(cluster: &Cluster) -> Result<Identity, InitProducerIdError> {
    let deadline = Instant::now() + cluster.config().request_timeout;
    let attempt = async {
        // The metadata is not used here. Waiting for it ensures that there are known brokers to connect to.
        cluster.known_metadata(deadline).await?;
        let connection = cluster.connect_any(deadline).await?;
        // The id and the epoch -1 request a new identity. The timeout has no effect without a transactional id.
        let request = InitProducerIdRequest {
            transactional_id: None,
            transaction_timeout_ms: i32::MAX,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdRequest::default()
        };
        connection.request(&request).await
    };

    let response = attempt.await.map_err(InitProducerIdError::Request)?;
    // `error_of` pairs a nonzero code with the response's error message, which this response does not have.
    match error_of(response.error_code, None) {
        Some((code, _)) => Err(InitProducerIdError::Rejected(code)),
        None => Ok(Identity { id: response.producer_id, epoch: response.producer_epoch }),
    }
}

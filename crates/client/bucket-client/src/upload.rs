//! Writes a large object in parts. A small one takes a single request.

use std::collections::VecDeque;
use std::mem::{replace, take};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use object_store::MultipartUpload;

use crate::client::Client;
use crate::monitor::Operation;
use crate::{Backend, ErrorKind, Result, Store, StoreError};

/// The size of every part but the last. Some stores reject parts of different sizes.
pub const PART_BYTES: usize = 8 << 20;
const MAX_PARTS_IN_FLIGHT: usize = 2;
/// The most content that an upload holds between two calls.
pub const UPLOAD_MEMORY_BYTES: usize = (MAX_PARTS_IN_FLIGHT + 1) * PART_BYTES;

/// An object that is being written. It becomes visible in [`Upload::finish`]. Dropping it aborts the upload.
pub struct Upload {
    store: Store,
    name: String,
    /// The content of the next part.
    part: Vec<Bytes>,
    part_bytes: usize,
    /// `None` until the first part is sent.
    multipart: Option<Box<dyn MultipartUpload>>,
    /// The size and the result of each part that is being sent, oldest first.
    in_flight: VecDeque<(usize, BoxFuture<'static, Result<()>>)>,
    /// A write failed or was cancelled, so the object would have a gap.
    is_broken: bool,
}

impl Upload {
    pub(crate) fn new(store: Store, name: &str) -> Upload {
        let name = name.to_owned();
        let in_flight = VecDeque::new();
        Upload { store, name, part: Vec::new(), part_bytes: 0, multipart: None, in_flight, is_broken: false }
    }

    /// Appends content. After an error, every further call fails.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<()> {
        self.begin_call()?;
        // A simulated store has no multipart uploads, so it gets all content in `finish`.
        if let Backend::Real(client) = self.store.backend.clone() {
            // A part is sent only once more content follows it, so `finish` never has an empty last part.
            while self.part_bytes + bytes.len() > PART_BYTES {
                self.append(bytes.split_to(PART_BYTES - self.part_bytes));
                self.send_part(&client).await?;
            }
        }
        self.append(bytes);
        self.is_broken = false;
        Ok(())
    }

    /// Makes the object visible and durable.
    pub async fn finish(mut self) -> Result<()> {
        self.begin_call()?;
        let store = self.store.clone();
        // If no part has been sent, as always in a simulated store, `put_parts` writes all content in one request.
        let (Backend::Real(client), true) = (&store.backend, self.multipart.is_some()) else {
            return store.put_parts(&self.name, take(&mut self.part)).await;
        };

        self.send_part(client).await?;
        self.wait_until_in_flight(0).await?;
        let mut multipart = self.take_multipart(client).await?;
        let request = async move {
            let result = multipart.complete().await.map(drop);
            if result.is_err() {
                // This frees the uploaded parts if it can. The caller needs the error of `complete`, not of the abort.
                let _ = multipart.abort().await;
            }
            result
        };
        // `start` runs the request, and converts its error to one that names the object. `record` counts it in the
        // store's statistics, and returns the result unchanged. It counts 0 bytes, because each part has been counted.
        store.monitor.record(Operation::Put, 0, client.start(Operation::Put, &self.name, request.boxed()).await)
    }

    /// Fails if the store is read-only or an earlier call did not complete. Marks the upload as broken until this call
    /// clears the mark, so that an error or a cancellation leaves it broken.
    fn begin_call(&mut self) -> Result<()> {
        self.store.check_writable(&self.name)?;
        if replace(&mut self.is_broken, true) {
            return Err(StoreError::new(ErrorKind::Unavailable, format!("a part of {} was not written", self.name)));
        }
        Ok(())
    }

    fn append(&mut self, bytes: Bytes) {
        self.part_bytes += bytes.len();
        self.part.extend(Some(bytes).filter(|bytes| !bytes.is_empty()));
    }

    /// Takes the multipart upload out of `self`, and starts it at the store if this is the first use.
    async fn take_multipart(&mut self, client: &Client) -> Result<Box<dyn MultipartUpload>> {
        if let Some(multipart) = self.multipart.take() {
            return Ok(multipart);
        }
        let started = client.start_multipart(&self.name).await;
        self.store.monitor.record(Operation::Put, 0, started)
    }

    /// Starts sending the buffered part in the background, as soon as the limit on parts in flight allows it.
    async fn send_part(&mut self, client: &Client) -> Result<()> {
        self.wait_until_in_flight(MAX_PARTS_IN_FLIGHT - 1).await?;
        let multipart = self.take_multipart(client).await?;
        let request = self.multipart.insert(multipart).put_part(take(&mut self.part).into_iter().collect());
        self.in_flight.push_back((take(&mut self.part_bytes), client.start(Operation::Put, &self.name, request)));
        Ok(())
    }

    /// Waits for the oldest parts until at most `count` are in flight. Fails if one of them has failed.
    async fn wait_until_in_flight(&mut self, count: usize) -> Result<()> {
        while self.in_flight.len() > count
            && let Some((bytes, part)) = self.in_flight.pop_front()
        {
            let result = part.await;
            self.store.monitor.record(Operation::Put, bytes, result)?;
        }
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // Dropping a part's future cancels its request.
        self.in_flight.clear();
        if let (Backend::Real(client), Some(multipart)) = (&self.store.backend, self.multipart.take()) {
            client.abort_multipart(multipart);
        }
    }
}

//! Manages the memory of buffered records, for programs that run many consumers in one memory budget.

use super::Consumer;

impl Consumer {
    /// Makes the consumer free the buffer of each fetch response when its last record is dropped. By default, each
    /// broker connection keeps up to two buffers for reuse, which is faster. Call this before the first poll.
    pub fn free_receive_buffers(&mut self) {
        self.fetcher.frees_buffers = true;
    }

    /// Returns the size in bytes of the fetch responses that still contain buffered records.
    pub fn buffered_bytes(&self) -> usize {
        self.fetcher.buffered_bytes()
    }

    /// Discards the buffered records. The positions do not change, so later polls fetch the records again.
    pub fn discard_buffered(&mut self) {
        // `due` makes the next poll check for partitions to fetch. `ready` has the buffered records.
        self.fetcher.due |= !self.fetcher.ready.is_empty();
        self.fetcher.ready.clear();
    }

    /// Waits for the response to a fetch in flight and buffers it, without starting another. Returns false at once if
    /// no fetch is in flight. It is cancel safe.
    /// Unlike a poll, it returns as soon as a response is buffered, so that the caller can account for its memory.
    pub async fn receive_fetch(&mut self) -> bool {
        if !self.fetcher.is_fetching() {
            return false;
        }
        // The fetcher holds a sender, so the channel stays open.
        // The tag identifies the request that the response belongs to.
        let Some((tag, outcome)) = self.responses.recv().await else { return false };
        // The fetcher buffers the records, and updates the fetch state of each partition in `states`.
        let errors = self.fetcher.handle_response(tag, outcome, &mut self.states);
        // These errors wait until the application polls.
        for error in errors {
            self.pending_errors.add(error);
        }
        // The broker is idle again, so the next poll may send it another fetch.
        self.fetcher.due = true;
        true
    }
}

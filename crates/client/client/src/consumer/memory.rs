//! Control over fetched records that no poll has returned, for programs that run many consumers in one memory budget.

use super::Consumer;

impl Consumer {
    /// Frees the buffer of a fetch response with its last record. By default, each broker connection keeps up to two
    /// for later responses, which is faster. Call this before the first poll.
    pub fn free_receive_buffers(&mut self) {
        self.fetcher.frees_buffers = true;
    }

    /// The memory of the fetch responses that have records which no poll has returned.
    pub fn buffered_bytes(&self) -> usize {
        self.fetcher.buffered_bytes()
    }

    /// Drops the fetched records that no poll has returned. The positions stay, so later polls fetch them again.
    pub fn discard_buffered(&mut self) {
        self.fetcher.due |= !self.fetcher.ready.is_empty();
        self.fetcher.ready.clear();
    }

    /// Waits for the response to a fetch in flight and buffers it, without starting another. Returns false at once if
    /// no fetch is in flight. It is cancel safe.
    pub async fn receive_fetch(&mut self) -> bool {
        if !self.fetcher.is_fetching() {
            return false;
        }
        // The fetcher holds a sender, so the channel stays open.
        let Some((tag, outcome)) = self.responses.recv().await else { return false };
        let errors = self.fetcher.handle_response(tag, outcome, &mut self.states);
        errors.into_iter().for_each(|error| self.pending_errors.add(error));
        self.fetcher.due = true;
        true
    }
}

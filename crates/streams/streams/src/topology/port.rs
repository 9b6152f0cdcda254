//! The output of an operator.

use std::sync::{Arc, OnceLock};

/// The handlers that receive an operator's results, in the order in which they were connected.
///
/// The list only grows, so tasks read it without a lock.
pub(crate) struct Port<F: ?Sized>(Arc<OnceLock<Link<F>>>);

struct Link<F: ?Sized> {
    handler: Box<F>,
    next: Port<F>,
}

impl<F: ?Sized> Port<F> {
    pub fn new() -> Port<F> {
        Port(Arc::new(OnceLock::new()))
    }

    /// Adds a handler at the end of the list.
    pub fn append(&self, handler: Box<F>) {
        let mut port = self;
        let mut handler = Some(handler);
        while let Some(taken) = handler.take() {
            // `set` fails at a link that is occupied, and gives the handler back for the next link.
            handler = port.0.set(Link { handler: taken, next: Port::new() }).err().map(|link| link.handler);
            port = port.0.get().map_or(port, |link| &link.next);
        }
    }

    pub fn is_connected(&self) -> bool {
        self.0.get().is_some()
    }

    /// Returns the first handler and the remaining ones.
    #[inline]
    pub fn split_first(&self) -> Option<(&F, &Port<F>)> {
        self.0.get().map(|link| (&*link.handler, &link.next))
    }
}

impl<F: ?Sized> Clone for Port<F> {
    fn clone(&self) -> Self {
        Port(self.0.clone())
    }
}

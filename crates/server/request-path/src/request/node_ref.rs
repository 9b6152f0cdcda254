//! References to the node that are counted per thread. Cloning `Arc<Node>` for each request would make all cores write
//! one reference count.

use std::ops::Deref;
use std::sync::Arc;

use broker_state::node::Node;
use runtime::per_thread::PerThread;

/// A request's reference to the node. `clone` returns a plain `Arc<Node>`.
pub struct NodeRef(Arc<Padded>);

#[repr(align(128))]
struct Padded(Arc<Node>);

impl NodeRef {
    /// Another reference on the same count.
    pub fn share(&self) -> NodeRef {
        NodeRef(self.0.clone())
    }
}

impl Deref for NodeRef {
    type Target = Arc<Node>;

    fn deref(&self) -> &Arc<Node> {
        &self.0.0
    }
}

/// The node, with a reference count for each thread.
pub struct NodeRefs {
    node: Arc<Node>,
    refs: PerThread<NodeRef>,
}

impl NodeRefs {
    /// A reference on the calling thread's count.
    pub fn local(&self) -> NodeRef {
        self.refs.get_or(|| NodeRef(Arc::new(Padded(self.node.clone())))).share()
    }
}

impl From<Arc<Node>> for NodeRefs {
    fn from(node: Arc<Node>) -> NodeRefs {
        NodeRefs { node, refs: PerThread::default() }
    }
}

impl Deref for NodeRefs {
    type Target = Arc<Node>;

    fn deref(&self) -> &Arc<Node> {
        &self.node
    }
}

//! What Connect and the Schema Registry raise.

use crate::Kind;
use crate::Source::Service;

kinds! {
    /// A connector's task has failed.
    TASK_FAILED = Kind::error("task-failed")
        .source(Service)
        .problem("tasks of connector {connector} have failed")
        .remedy("remove the cause, and run `vltava connect restart {connector}`");
}

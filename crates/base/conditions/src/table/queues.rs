//! What the coordinators and the share partitions raise.

use crate::Kind;

kinds! {}

//! Maximum bipartite matching by augmenting paths. A compatibility check uses it to pair each subschema in a list of
//! the writer's, such as a `oneOf`, with a different one of the reader's that accepts it.

use std::collections::VecDeque;

use super::{Checked, Report};

/// The size of a maximum matching. `edges[left]` lists the right vertices that `left` may be paired with.
/// `rights` is the number of right vertices. `report` counts the steps of the whole compatibility check, and this
/// fails once they exceed its limit.
pub(super) fn maximum_matching(edges: &[Vec<usize>], rights: usize, report: &mut Report) -> Checked<usize> {
    // The current partner of each vertex.
    let mut left_of = vec![None; rights];
    let mut right_of = vec![None; edges.len()];
    for start in 0..edges.len() {
        // Search breadth-first from `start` for a right vertex without a partner, through existing pairs.
        let mut reached_from = vec![None; rights];
        let mut queue = VecDeque::from([start]);
        let mut free = None;
        while let (Some(left), None) = (queue.pop_front(), free) {
            // Following an edge is much cheaper than comparing two types, so 16 edges count as one step.
            report.spend(1 + edges[left].len() / 16)?;
            for &right in &edges[left] {
                if reached_from[right].is_none() {
                    reached_from[right] = Some(left);
                    match left_of[right] {
                        Some(paired) => queue.push_back(paired),
                        None => free = free.or(Some(right)),
                    }
                }
            }
        }

        // Walk the path back to `start`. Each left vertex takes the right one that it has reached, and frees its
        // previous partner for the next round. That adds one pair.
        while let Some((right, left)) = free.and_then(|right| Some((right, reached_from[right]?))) {
            left_of[right] = Some(left);
            free = right_of[left].replace(right);
        }
    }
    Ok(right_of.iter().flatten().count())
}

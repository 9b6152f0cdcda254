//! Maximum bipartite matching by augmenting paths, which pairs the branches of two combinations.

use std::collections::VecDeque;

use super::{Checked, Report};

/// The size of a maximum matching. `edges[left]` lists the right vertices that `left` may be paired with.
pub(super) fn maximum_matching(edges: &[Vec<usize>], rights: usize, report: &mut Report) -> Checked<usize> {
    let mut left_of = vec![None; rights];
    let mut right_of = vec![None; edges.len()];
    for start in 0..edges.len() {
        let mut reached_from = vec![None; rights];
        let mut queue = VecDeque::from([start]);
        let mut free = None;
        while let (Some(left), None) = (queue.pop_front(), free) {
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
        while let Some((right, left)) = free.and_then(|right| Some((right, reached_from[right]?))) {
            left_of[right] = Some(left);
            free = right_of[left].replace(right);
        }
    }
    Ok(right_of.iter().flatten().count())
}

//! Selects one page of names without sorting or copying all of them.

use std::collections::{BTreeSet, BinaryHeap};

use types::Str;
use wire::DescribeActivityRequest;

/// The largest `Limit`.
const MAX_ROWS: usize = 10_000;

/// The selection of a request.
pub(super) struct Selection<'a> {
    /// The only candidates, each once.
    pub(super) names: Option<BTreeSet<&'a Str>>,
    /// In lower case.
    filter: String,
    /// The page has only names that sort after this one.
    after: Option<&'a Str>,
    pub(super) skip: usize,
    pub(super) limit: usize,
}

impl<'a> Selection<'a> {
    pub(super) fn of(request: &'a DescribeActivityRequest) -> Selection<'a> {
        Selection {
            names: request.names.as_ref().map(|names| names.iter().collect()),
            filter: request.filter.to_lowercase(),
            after: request.after.as_ref(),
            skip: usize::try_from(request.skip).unwrap_or(0),
            limit: Selection::rows(request),
        }
    }

    /// The most rows of each list in the response.
    pub(super) fn rows(request: &DescribeActivityRequest) -> usize {
        usize::try_from(request.limit).unwrap_or(0).min(MAX_ROWS)
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.filter.is_empty() || text.to_lowercase().contains(&self.filter)
    }

    pub(super) fn page(&self) -> Page<'a> {
        Page { after: self.after, skip: self.skip, end: self.skip + self.limit, count: 0, smallest: BinaryHeap::new() }
    }
}

/// Counts the names that it is given in any order, and keeps those up to the end of the page.
pub(super) struct Page<'a> {
    after: Option<&'a Str>,
    skip: usize,
    /// `skip` plus the page's size: the number of names that must be kept.
    end: usize,
    count: i32,
    /// The smallest names so far. It is a max-heap, so a smaller name can replace the largest.
    smallest: BinaryHeap<Str>,
}

impl Page<'_> {
    /// Counts a name, and keeps it if it may belong to the page. Names up to `after` are counted too.
    pub(super) fn add(&mut self, name: &Str) {
        self.count += 1;
        if self.after.is_some_and(|after| name <= after) {
            return;
        }
        if self.smallest.len() < self.end {
            self.smallest.push(name.clone());
        } else if let Some(mut largest) = self.smallest.peek_mut().filter(|largest| *name < **largest) {
            *largest = name.clone();
        }
    }

    /// The number of all names, and the page in order.
    pub(super) fn finish(self) -> (i32, Vec<Str>) {
        (self.count, self.smallest.into_sorted_vec().into_iter().skip(self.skip).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(after: Option<&str>, skip: i32, limit: i32) -> (i32, String) {
        let request = DescribeActivityRequest { after: after.map(Into::into), skip, limit, ..Default::default() };
        let mut page = Selection::of(&request).page();
        ["d", "a", "e", "c", "b"].into_iter().for_each(|name| page.add(&name.into()));
        let (count, names) = page.finish();
        (count, names.iter().map(Str::as_str).collect())
    }

    #[test]
    fn a_page_is_in_order_and_the_count_covers_all_names() {
        assert_eq!(page(None, 0, 2), (5, "ab".to_owned()));
        assert_eq!(page(Some("a"), 1, 2), (5, "cd".to_owned()));
        assert_eq!(page(None, -1, i32::MAX), (5, "abcde".to_owned()));
        assert_eq!(page(None, i32::MAX, 2), (5, String::new()));
        assert_eq!(page(None, 0, -1), (5, String::new()));
    }
}

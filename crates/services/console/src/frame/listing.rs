//! Searching, sorting and paging of a list, by the query parameters `q`, `sort` and `page`.

use serde::Serialize;

use super::{Context, Link, fmt};

const PAGE_SIZE: usize = 50;
const MAX_PAGE: usize = 1_000_000;

/// The state of a list. The macros `ui::search`, `ui::sort` and `ui::pager` render it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Listing {
    pub(crate) search: String,
    /// The column that the list is sorted by.
    pub(crate) sort: String,
    pub(crate) is_descending: bool,
    /// Counted from 1.
    pub(crate) page: usize,
    pub(crate) pages: usize,
    /// The rows on all pages.
    pub(crate) total: usize,
    /// The link to the current view, from which the links to other pages and orders are derived.
    #[serde(skip)]
    pub(crate) link: Link,
    /// The first 16 words of `search`, in lower case.
    #[serde(skip)]
    words: Vec<String>,
}

impl Listing {
    /// Reads the list's state from the request's query. `default_sort` is a column, with a leading `-` for descending
    /// order. `pages` and `total` describe an empty list until `page_of` or `set_total` sets them.
    pub(crate) fn new(context: &Context, default_sort: &str) -> Listing {
        let search = context.query("q").to_owned();
        let sort = Some(context.query("sort")).filter(|sort| !sort.is_empty()).unwrap_or(default_sort);
        Listing {
            words: search.split_whitespace().take(16).map(str::to_lowercase).collect(),
            search,
            sort: sort.trim_start_matches('-').to_owned(),
            is_descending: sort.starts_with('-'),
            page: context.query("page").parse().unwrap_or(1).clamp(1, MAX_PAGE),
            pages: 1,
            total: 0,
            link: context.link(),
        }
    }

    /// Whether the text contains every word of the search, in any case.
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.words.is_empty() || {
            let text = text.to_lowercase();
            self.words.iter().all(|word| text.contains(word))
        }
    }

    /// Takes all rows in ascending order of the column `sort`, and returns those of the current page.
    pub(crate) fn page_of<T>(&mut self, mut rows: Vec<T>) -> Vec<T> {
        self.set_total(rows.len());
        if self.is_descending {
            rows.reverse();
        }
        rows.into_iter().skip(self.rows().start).take(PAGE_SIZE).collect()
    }

    /// The positions of the current page's rows, for a list that the brokers page.
    pub(crate) fn rows(&self) -> std::ops::Range<usize> {
        (self.page - 1) * PAGE_SIZE..self.page * PAGE_SIZE
    }

    /// Sets the number of rows on all pages. A page beyond the end becomes the last one.
    pub(crate) fn set_total(&mut self, total: usize) {
        self.total = total;
        self.pages = total.div_ceil(PAGE_SIZE).max(1);
        self.page = self.page.min(self.pages);
    }

    /// The link of a column's heading. A second click reverses the order.
    pub(crate) fn sort_link(&self, column: &str, starts_descending: bool) -> Link {
        let is_descending = if self.sort == column { !self.is_descending } else { starts_descending };
        // An empty value removes the parameter, so a new order starts on the first page.
        self.link.with("page", "").with("sort", format!("{}{column}", if is_descending { "-" } else { "" }))
    }

    /// The value of `aria-sort` for a column.
    pub(crate) fn order_of(&self, column: &str) -> &'static str {
        match (self.sort == column, self.is_descending) {
            (false, _) => "none",
            (true, false) => "ascending",
            (true, true) => "descending",
        }
    }

    /// `51–100 of 1,234`.
    pub(crate) fn range(&self) -> String {
        let first = (self.page - 1) * PAGE_SIZE + 1;
        let last = self.total.min(self.page * PAGE_SIZE);
        format!("{}–{} of {}", fmt::count(first), fmt::count(last), fmt::count(self.total))
    }
}

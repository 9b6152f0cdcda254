//! The node's requests to its object store.

use bucket_client::Store;
use observe::Page;

/// Adds the store's metrics to the Prometheus page. `vltava_store_failing` is 1 while the store reports a failed
/// request, or with `has_problem`, which means that tiered storage has a recent error that needs an operator.
pub(super) fn print(store: &Store, has_problem: bool, page: &mut Page) {
    let stats = store.stats();
    let requests = [("put", stats.puts), ("get", stats.gets), ("list", stats.lists), ("delete", stats.deletes)];
    for (operation, count) in requests {
        page.counter("vltava_store_requests_total", &[("operation", operation)], count);
    }
    page.counter("vltava_store_bytes_total", &[("operation", "put")], stats.put_bytes);
    page.counter("vltava_store_bytes_total", &[("operation", "get")], stats.get_bytes);
    page.counter("vltava_store_errors_total", &[], stats.errors);
    page.gauge("vltava_store_failing", &[], (has_problem || store.failure().is_some()).into());
}

//! The record of the cluster's object store.

use metadata::Command;
use metadata::image::StoreClaim;

use crate::support::{Cluster, version};

fn claim(incarnation: u64, url: &str) -> StoreClaim {
    StoreClaim { cluster_id: "cluster".to_owned(), incarnation, url: url.to_owned(), ..Default::default() }
}

#[test]
fn broker_that_lacks_the_claim_gets_the_first_one_again() {
    let mut cluster = Cluster::of(version("4.3"), 1);
    let mut offer = |claim: StoreClaim| cluster.wrote(Command::RememberStore(Box::new(claim))).1;
    let first = claim(1, "s3://first");
    assert_eq!(offer(first.clone()), [first.to_record()]);
    for late in [first.clone(), claim(1, "s3://other"), claim(0, "s3://old")] {
        assert_eq!(offer(late), [first.to_record()]);
    }
    let next = claim(2, "s3://next");
    assert_eq!(offer(next.clone()), [next.to_record()]);
}

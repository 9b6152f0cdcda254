//! Tests of memory accounts: waiting, rejection, charges and child accounts.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

#[test]
fn never_grants_more_than_the_limit() {
    let account = Account::new(100);
    let first = account.try_acquire(60).expect("free");
    assert!(account.try_acquire(41).is_none());
    let second = account.try_acquire(40).expect("exactly the rest");
    drop(first);
    assert_eq!(account.used(), 40);
    drop(second);
    assert!(account.try_acquire(1_000).is_some(), "an oversized request is granted when nothing is in use");
}

#[test]
fn a_steady_load_does_not_write_the_shared_count() {
    let account = Account::new(1 << 30);
    for _ in 0..1_000 {
        drop([(); 5].map(|()| account.try_acquire(16 << 10).expect("free")));
    }
    assert_eq!((account.shared_writes(), account.used()), (5, 0));
    assert!(account.try_acquire(1 << 30).is_some(), "the credit is collected");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 32)]
async fn credit_neither_exceeds_the_limit_nor_strands_a_waiter() {
    const LIMIT: usize = 1 << 16;
    let account = Account::new(LIMIT);
    let in_use = Arc::new(AtomicUsize::new(0));
    let mut tasks = tokio::task::JoinSet::new();
    for seed in 0..32usize {
        let account = account.clone();
        let in_use = in_use.clone();
        tasks.spawn(async move {
            for round in 0..200 {
                let permit = account.acquire(LIMIT >> ((seed * 7 + round * round) % 17)).await;
                assert!(in_use.fetch_add(permit.bytes(), Ordering::SeqCst) + permit.bytes() <= LIMIT);
                tokio::task::yield_now().await;
                in_use.fetch_sub(permit.bytes(), Ordering::SeqCst);
            }
        });
    }
    tasks.join_all().await;
    assert_eq!(account.used(), 0);
}

#[tokio::test]
async fn release_wakes_a_waiter() {
    let account = Account::new(10);
    let permit = account.acquire(10).await;
    let waiter = tokio::spawn({
        let account = account.clone();
        async move { account.acquire(5).await.bytes() }
    });
    tokio::task::yield_now().await;
    drop(permit);
    assert_eq!(waiter.await.expect("not cancelled"), 5);
}

#[tokio::test]
async fn small_requests_wait_for_an_earlier_large_one() {
    let account = Account::new(10);
    let first = account.acquire(5).await;
    let second = account.acquire(5).await;
    let wait_for = |bytes| {
        let account = account.clone();
        tokio::spawn(async move { account.acquire(bytes).await })
    };
    let large = wait_for(10);
    tokio::task::yield_now().await;
    drop(first);
    assert!(account.try_acquire(1).is_none(), "free bytes are reserved for the waiter");
    let small = wait_for(1);
    tokio::task::yield_now().await;
    assert_eq!(account.used(), 5, "no request was granted before the large one");
    drop(second);
    let large = large.await.expect("not cancelled");
    assert_eq!((large.bytes(), account.used()), (10, 10));
    drop(large);
    assert_eq!(small.await.expect("not cancelled").bytes(), 1);
}

#[tokio::test]
async fn waiting_large_requests_do_not_block_small_ones() {
    let account = Account::with_large_queue(80, 10, "large");
    let first = account.acquire(30).await;
    assert!(!account.is_contended());
    let second = tokio::spawn({
        let account = account.clone();
        async move { account.acquire(60).await }
    });
    tokio::task::yield_now().await;
    assert!(account.is_contended());
    let _small = account.try_acquire(10).expect("a small request does not wait");
    drop(first);
    assert_eq!(second.await.expect("not cancelled").bytes(), 60);
}

#[tokio::test]
async fn cancelled_waiter_does_not_block_the_next() {
    let account = Account::new(10);
    let permit = account.acquire(5).await;
    let timeout = std::time::Duration::from_millis(1);
    assert!(tokio::time::timeout(timeout, account.acquire(10)).await.is_err());
    assert_eq!(account.acquire(5).await.bytes(), 5);
    drop(permit);
}

#[test]
fn permit_is_resized_only_within_the_limit() {
    let account = Account::new(4);
    let mut permit = None;
    for (wanted, used, is_granted) in [(2, 2, true), (3, 3, true), (5, 3, false), (2, 2, true), (5, 2, false)] {
        assert_eq!((account.try_resize(&mut permit, wanted), account.used()), (is_granted, used), "{wanted}");
    }
    drop(permit);
    assert_eq!(account.used(), 0);
}

#[tokio::test]
async fn charge_exceeds_the_limit_and_its_release_wakes_a_waiter() {
    let account = Account::new(100);
    let charge = account.charge(250);
    assert!(account.is_over_limit() && account.try_acquire(1).is_none());

    let waiter = tokio::spawn({
        let account = account.clone();
        async move { account.acquire(40).await.bytes() }
    });
    tokio::task::yield_now().await;
    charge.set(60);
    assert_eq!(waiter.await.expect("not cancelled"), 40);
    assert_eq!((account.used(), account.is_over_limit()), (60, false));
}

#[test]
fn used_bytes_equal_the_sum_of_permits_and_charges_across_threads() {
    const LIMIT: usize = 1 << 20;
    for seed in 0..50 {
        let random = crate::Random::seeded(seed);
        let below = |limit: usize| random.next_u64() as usize % limit;
        let account = if seed % 4 == 0 { Account::read_mostly(LIMIT) } else { Account::new(LIMIT) };
        let charges = [(); 4].map(|()| account.charge(0));
        let mut permits = [None, None, None, None];

        for _ in 0..100 {
            let index = below(4);
            let bytes = LIMIT >> below(12) >> 1;
            let is_charge = below(2) == 0;

            let permit_bytes = permits[index].as_ref().map_or(0, Permit::bytes);
            let fits = bytes <= permit_bytes || account.used() + bytes - permit_bytes <= LIMIT;
            let mut step = || match is_charge {
                true => charges[index].set(bytes),
                false => assert_eq!(account.try_resize(&mut permits[index], bytes), fits, "seed {seed}"),
            };
            if below(4) == 0 {
                std::thread::scope(|scope| _ = scope.spawn(step));
            } else {
                step();
            }

            let in_use = charges.iter().map(Charge::bytes).chain(permits.iter().flatten().map(Permit::bytes));
            let in_use: usize = in_use.sum();
            assert_eq!((account.used(), account.is_over_limit()), (in_use, in_use > LIMIT), "seed {seed}");
        }
    }
}

#[test]
fn tree_lists_each_account_once_after_its_parent() {
    let node = Account::new(100);
    let connections = node.child("connections", 50);
    connections.add("requests", Account::with_large_queue(16, 2, "large_requests"));
    node.child("indexes", 1);
    node.child("indexes", 10);

    let listed: Vec<_> = node.descendants().into_iter().map(|(name, account)| (name, account.limit())).collect();
    assert_eq!(listed, [("connections", 50), ("requests", 16), ("large_requests", 14), ("indexes", 10)]);
}

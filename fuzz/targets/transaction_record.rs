//! Records of `__transaction_state`: decoded, encoded again, and replayed into a coordinator that then starts and
//! handles requests.
#![no_main]

use std::collections::BTreeSet;

use bytes::Bytes;
use fuzz::Input;
use libfuzzer_sys::fuzz_target;
use state_machine::{DRIVER, Ledger, Now};
use transactions::{
    AddPartitions, Answer, Command, EndTransaction, InitProducerId, ListTransactions, MarkersWritten, Producer,
    TransactionCoordinator, TransactionOptions, TransactionRecord,
};
use types::Str;

fuzz_target!(|data: &[u8]| {
    let mut input = Input(data);
    let mut coordinator = TransactionCoordinator::default();
    let mut ids = BTreeSet::new();
    while !input.is_empty() {
        let flags = input.byte();
        let key = Bytes::copy_from_slice(input.piece());
        let value = (flags & 1 != 0).then(|| Bytes::copy_from_slice(input.piece()));
        let Ok(record) = TransactionRecord::from_bytes(key, value) else { continue };
        let (key, value) = record.to_bytes().expect("what was read can be written");
        assert_eq!(TransactionRecord::from_bytes(key, value).as_ref(), Ok(&record));
        if let TransactionRecord::Transaction { transactional_id, .. } = &record {
            ids.insert(transactional_id.clone());
        }
        coordinator.apply(&record);
    }
    work(coordinator, &ids);
});

/// Starts a coordinator with these records, sends it every request, and runs it until it is idle.
fn work(mut coordinator: TransactionCoordinator, ids: &BTreeSet<Str>) {
    let mut soft = coordinator.resume(TransactionOptions::default(), Now::at_ms(0));
    let mut orders = Vec::new();
    let mut ticket = DRIVER;
    let mut step = |coordinator: &mut TransactionCoordinator, now_ms, command: Option<Command>| {
        let now = Now::at_ms(now_ms);
        ticket += 1;
        let decision = match command {
            Some(command) => coordinator.decide(&mut soft, now, ticket, command),
            None => coordinator.expire(&mut soft, now),
        };
        for record in &decision.records {
            record.to_bytes().expect("a decision can be written");
            coordinator.apply(record);
        }
        let ordered = decision.answers.into_iter().filter_map(|(_, answer)| match answer {
            Answer::WriteMarkers(order) => Some(order),
            _ => None,
        });
        ordered
            .map(|order| MarkersWritten { transactional_id: order.transactional_id, producer: order.producer })
            .collect()
    };
    let list = Command::List(ListTransactions { longer_than_ms: Some(i64::MAX), ..ListTransactions::default() });
    let nothing: Vec<MarkersWritten> = step(&mut coordinator, 0, Some(list));
    assert!(nothing.is_empty());
    for id in ids {
        let producer = coordinator.transaction(id).map_or(Producer { id: 0, epoch: 0 }, |it| it.producer);
        for command in commands(id, producer) {
            orders.extend(step(&mut coordinator, 1, Some(command)));
        }
    }
    for day in 0..20 {
        orders.extend(step(&mut coordinator, day * 86_400_000, None));
        for written in std::mem::take(&mut orders) {
            orders.extend(step(&mut coordinator, day * 86_400_000, Some(Command::MarkersWritten(written))));
        }
    }
}

fn commands(id: &Str, producer: Producer) -> Vec<Command> {
    let init = |expected| {
        let (transactional_id, fresh_producer_id) = (id.clone(), Some(7));
        Command::InitProducerId(InitProducerId { transactional_id, timeout_ms: 1_000, expected, fresh_producer_id })
    };
    let end = |committed, client_version| {
        Command::End(EndTransaction {
            transactional_id: id.clone(),
            producer,
            committed,
            client_version,
            fresh_producer_id: Some(8),
        })
    };
    let add = Command::AddPartitions(AddPartitions {
        transactional_id: id.clone(),
        producer,
        client_version: 2,
        partitions: [(Str::from("t"), [0].into())].into(),
    });
    vec![
        Command::Describe(id.clone()),
        end(true, 0),
        add,
        end(false, 2),
        end(true, 2),
        init(Some(producer)),
        init(None),
    ]
}

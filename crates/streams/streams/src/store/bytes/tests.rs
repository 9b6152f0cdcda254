//! Crashes between the parts of a commit.

use parking_lot::Mutex;

use super::*;
use crate::store::MemoryBackend;

/// Takes one entry in each write, and fails after a number of writes.
struct Crashing {
    content: Arc<MemoryBackend>,
    writes_left: Mutex<usize>,
}

impl Backend for Crashing {
    fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<bool, StoreError> {
        self.content.get(key, value)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut Visitor<'_>) -> Result<(), StoreError> {
        self.content.scan(from, to, reverse, visit)
    }

    fn write(&self, batch: WriteBatch, offset: Option<(i32, i64)>) -> Result<(), StoreError> {
        let mut left = self.writes_left.lock();
        *left = left.checked_sub(1).ok_or_else(|| StoreError::Backend("crashed".into()))?;
        self.content.write(batch, offset)
    }

    fn preferred_write_bytes(&self) -> usize {
        1
    }

    fn offset(&self, partition: i32) -> Result<Option<i64>, StoreError> {
        self.content.offset(partition)
    }
}

fn content(backend: &MemoryBackend) -> Vec<LocalEntry> {
    let mut entries = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        entries.push((key.to_vec(), value.to_vec()));
        true
    };
    backend.scan(&[0], &[u8::MAX], false, &mut visit).unwrap();
    entries
}

#[test]
fn a_restore_repairs_a_commit_that_crashed_after_any_part() {
    let changelog = [
        (b"k", None, 105),
        (b"k", Some(&b"v"[..]), 100),
        (b"a", Some(b"1"), 995),
        (b"b", Some(b"2"), 1000),
        (b"a", None, 995),
    ];
    for layout in [Layout::KeyValue, Layout::Versioned, Layout::Window { size: 5 }] {
        let info = StoreInfo::for_tests(layout, 10);
        let put = |store: &mut ByteStore, (key, value, time): (&[u8; 1], _, i64)| {
            let window = [&key[..], &time.to_be_bytes(), &[0; 4]].concat();
            store.put(if matches!(layout, Layout::Window { .. }) { &window[..] } else { key }, value, time).unwrap();
        };
        let mut outcomes = Vec::new();
        for writes in 0..20 {
            let backend = Arc::new(MemoryBackend::default());
            let crashing = Arc::new(Crashing { content: backend.clone(), writes_left: Mutex::new(writes) });
            let mut store = ByteStore::open(info.clone(), crashing).unwrap();
            changelog.into_iter().for_each(|record| put(&mut store, record));
            let has_crashed = store.commit(Some((0, changelog.len() as i64))).is_err();
            let saved = backend.offset(0).unwrap();
            assert!(saved.is_some() || content(&backend).is_empty(), "{layout:?} has rows without an offset");
            let mut store = ByteStore::open(info.clone(), backend.clone()).unwrap();
            for (next, record) in (1..).zip(changelog).skip(saved.unwrap_or(0) as usize) {
                put(&mut store, record);
                store.commit(Some((0, next))).unwrap();
            }
            store.commit(Some((0, changelog.len() as i64))).unwrap();
            outcomes.push((has_crashed, content(&backend)));
        }
        let (has_crashed, undisturbed) = outcomes.pop().unwrap();
        assert!(!has_crashed && outcomes[2].0);
        for (writes, (_, restored)) in outcomes.iter().enumerate() {
            assert_eq!(*restored, undisturbed, "{layout:?} after {writes} writes");
        }
    }
}

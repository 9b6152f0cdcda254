//! The models of windows, suppression and expiry.

use vltava_streams::{Materialized, Suppress, Table, Windowed, Windows};

use super::*;
use crate::ms;

/// The values of each key, start and end.
type Contents<'a> = BTreeMap<(u64, i64, i64), Vec<&'a Value>>;

type Results = Table<Windowed<Key>, Value>;

pub fn windows(run: &Run) {
    const DISORDER: u64 = 30;
    let (topology, format, size) = (Topology::new("app"), run.format, 3 + run.below(20));
    let (advance, grace) = (size / (1 + run.below(3)), run.below(DISORDER));
    let grouped = topology.stream::<Key, Value>("in", Json, format).group_by_key::<Key>(Json, format);
    let write = |name: &str, table: Results| {
        table.to_stream().select_key(|it, _| (id(&it.key), it.start, it.end)).to(name, Json, Opt(format));
    };
    let write_all = |name: &str, aggregate: &dyn Fn(&str, bool) -> Results| {
        let (updates, held, last) = (aggregate(name, false), format!("{name}-held"), format!("{name}-final"));
        write(&held, updates.suppress_until_window_closes(&held));
        write(&last, aggregate(&last, true));
        write(name, updates);
    };
    // Only the hopping windows get late records.
    for (name, windows) in [
        ("hopping", Windows::hopping(ms(size), ms(advance)).grace(ms(grace))),
        ("sliding", Windows::sliding(ms(size)).grace(ms(DISORDER))),
    ] {
        write_all(name, &|store, is_final| {
            grouped
                .windowed_by(if is_final { windows.emit_on_close() } else { windows })
                .aggregate(store, format, empty, add)
        });
    }
    write_all("session", &|store, is_final| {
        let windows = Windows::session(ms(size)).grace(ms(DISORDER));
        let merge =
            |all: &mut Value, key: &Key, other: &Value| other.clone().items().iter().for_each(|it| add(all, key, it));
        grouped
            .windowed_by(if is_final { windows.emit_on_close() } else { windows })
            .aggregate(store, format, empty, add, merge)
    });
    let (mut driver, records, size) = (run.start(&topology, 1), run.records(DISORDER), size as i64);
    let ([mut hopping, mut sliding, mut sessions], mut now) = (<[Contents<'_>; 3]>::default(), 0);
    for &(id, ref value, time) in &records {
        run.send(&mut driver, "in", id, Some(value), time);
        now = time.max(now);
        for start in (time - size + 1..=time).filter(|it| it % advance as i64 == 0 && it + size + grace as i64 > now) {
            hopping.entry((id, start, start + size)).or_default().push(value);
        }
        for start in [time - size, time + 1] {
            let inside = records.iter().filter(|it| it.0 == id && (start..=start + size).contains(&it.2));
            sliding.insert((id, start, start + size), inside.map(|it| &it.1).collect());
        }
        let (mut session, mut values) = ((id, time, time), vec![value]);
        for ((_, start, end), more) in
            sessions.extract_if(.., |it, _| it.0 == id && (it.1 - size..=it.2 + size).contains(&time))
        {
            session = (id, start.min(session.1), end.max(session.2));
            values.extend(more);
        }
        sessions.insert(session, values);
    }
    run.send(&mut driver, "in", KEYS, Some(&empty()), 1 << 40);
    driver.commit().unwrap();
    for (name, mut expected) in [("hopping", hopping), ("sliding", sliding), ("session", sessions)] {
        expected.retain(|_, values| !values.is_empty());
        for topic in ["", "-held", "-final"].map(|suffix| format!("{name}{suffix}")) {
            let mut results = driver.read(&TestTopic::<(u64, i64, i64), _>::new(&topic, Json, Opt(format))).unwrap();
            results.retain(|(window, ..)| window.0 < KEYS);
            let mut found = BTreeMap::new();
            results.iter().for_each(|(window, value, _)| update(&mut found, *window, value.as_ref().map(Value::text)));
            for (window, values) in &expected {
                assert_eq!(found.get(window), Some(&bag(values.iter().copied()).text()), "{topic} {window:?}");
            }
            assert_eq!(if topic == name { found.len() } else { results.len() }, expected.len(), "{topic}");
        }
    }
}

pub fn suppression(run: &Run) {
    let (topology, format, wait, limit) =
        (Topology::new("app"), run.format, run.below(40), 1 + run.below(KEYS) as usize);
    let limits = Suppress::until_time_limit(ms(wait)).max_records(limit);
    topology.table::<Key, Value>("in", "rows", Json, format).suppress("held", limits).to("out", Json, format);
    let (mut driver, mut held, mut now) = (run.start(&topology, 1), BTreeMap::new(), 0);
    for (id, _, time) in run.records(30) {
        let (row, mut expected) = (run.row(), Vec::new());
        run.send(&mut driver, "in", id, row.as_ref(), time);
        held.entry(id).or_insert((time, None)).1 = row.as_ref().map(Value::text);
        now = time.max(now);
        while let Some((since, id)) = held.iter().map(|(id, (since, _))| (*since, *id)).min()
            && (since + wait as i64 <= now || held.len() > limit)
        {
            expected.push((id, held.remove(&id).unwrap().1));
        }
        assert_eq!(run.read(&mut driver, "out"), expected);
    }
}

/// A row may expire at any age from its time to live to an eighth more, so the model follows the tombstones.
pub fn expiry(run: &Run) {
    let (topology, format, life) = (Topology::new("app"), run.format, 8 + run.below(60) as i64);
    let store = Materialized::new("rows").expire_after(ms(life as u64)).emit_every_update();
    let [input, probes] = ["in", "probes"].map(|name| topology.stream::<Key, Value>(name, Json, format));
    let is_aggregate = run.below(2) == 0;
    let table = match is_aggregate {
        true => input.group_by_key::<Key>(Json, format).aggregate(store, format, empty, add),
        false => input.to_table::<Key, Value>(store, Json, format),
    };
    table.to("out", Json, format);
    probes.left_join_table(&table, |_, row| pair(None, row)).to("out", Json, format);
    let (mut driver, mut rows, mut now) = (run.start(&topology, 1), BTreeMap::<u64, (Value, i64)>::new(), 0);
    for (id, value, time) in run.records(100) {
        let is_probe = run.below(2) == 0;
        run.send(&mut driver, if is_probe { "probes" } else { "in" }, id, Some(&value), time);
        now = time.max(now);
        let is_alive = |(_, time): &(Value, i64)| now - time <= life + life / 8;
        let results = run.read(&mut driver, "out");
        assert_eq!(results.iter().filter(|it| it.1.is_some()).count(), 1);
        for (id, result) in results {
            let Some(result) = result else {
                assert!(now - rows.remove(&id).unwrap().1 >= life, "a row expired early");
                continue;
            };
            assert!(rows.values().all(is_alive), "a record was processed before a row expired");
            if is_probe {
                assert_eq!(result, pair(None, rows.get(&id).map(|row| &row.0)).text());
                continue;
            }
            let row = rows.entry(id).or_insert((empty(), time));
            *row = if is_aggregate {
                (bag(row.0.items().iter().chain([&value])), row.1.max(time))
            } else {
                (value.clone(), time)
            };
            assert_eq!(result, row.0.text());
        }
        assert!(rows.values().all(is_alive), "a late row has stayed");
    }
    driver.commit().unwrap();
    let stored = driver.stores().key_value::<Key, Value>("rows").unwrap().all().unwrap();
    assert!(
        stored.iter().map(|(key, value)| (id(key), value.text())).eq(rows.iter().map(|(id, row)| (*id, row.0.text())))
    );
}

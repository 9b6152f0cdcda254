//! The models of joins, and of aggregates of tables.

use vltava_streams::{JoinGrace, JoinWindows, Materialized, StreamJoin, Suppress};

use super::*;
use crate::ms;

fn foreign_id(value: &Value) -> Option<u64> {
    Some(value.text().bytes().map(u64::from).sum::<u64>() % (KEYS + 1)).filter(|id| *id < KEYS)
}

fn foreign_key(_: &Key, value: &Value) -> Option<Key> {
    foreign_id(value).map(key)
}

fn inner(left: &Value, right: &Value) -> Value {
    pair(Some(left), Some(right))
}

fn left_outer(left: &Value, right: Option<&Value>) -> Value {
    pair(Some(left), right)
}

fn is_kept(value: &Value) -> bool {
    !value.text().len().is_multiple_of(3)
}

fn table_topology(format: Format) -> Topology {
    let topology = Topology::new("app");
    // One record has several updates, so that they overtake the responses of the foreign-key joins.
    let updates = topology.stream::<Key, Value>("left", Json, format).flat_map_values(|updates, rows| {
        updates.clone().items().iter_mut().for_each(|row| rows.emit(row.items().pop()));
    });
    let left = updates.to_table::<Key, Value>("left", Json, format);
    let right = topology.table::<Key, Value>("right", "right", Json, format);
    let latest = left.updates().group_by_key::<Key>(Json, format).reduce("latest", Value::clone_from);
    let filtered = latest.filter(|_, value| is_kept(value));
    let suppressed = left.suppress("held", Suppress::until_time_limit(ms(0)));
    let subtract = |all: &mut Value, _: &Key, value: &Value| {
        let index = all.items().iter().position(|it| it.text() == value.text()).unwrap();
        all.items().remove(index);
    };
    let groups = left.group_by::<Key, _, _>(Json, format, |key, value| (foreign_key(key, value), value.clone()));
    for (name, table) in [
        ("inner", left.join(&right, inner)),
        ("left-outer", left.left_join(&right, left_outer)),
        ("outer", left.outer_join(&right, pair)),
        ("foreign", left.join_by_foreign_key(&right, "a", foreign_key, inner)),
        ("foreign-left", suppressed.left_join_by_foreign_key(&right, "b", foreign_key, left_outer)),
        ("foreign-filtered", filtered.join_by_foreign_key(&right, "c", foreign_key, inner)),
        ("foreign-self", left.join_by_foreign_key(&left, "d", foreign_key, inner)),
        ("groups", groups.aggregate("groups", format, empty, add, subtract).filter(|_, all| all.text() != "[]")),
    ] {
        table.to(name, Json, format);
    }
    let global = topology.global_table::<Key, Value>("global", "global", Json, format);
    let probes = topology.stream::<Key, Value>("probes", Json, format);
    probes.join_table(&right, inner).to("found", Json, format);
    probes.left_join_table(&right, left_outer).to("found", Json, format);
    probes.join_global(&global, foreign_key, inner).to("found", Json, format);
    probes.left_join_global(&global, foreign_key, left_outer).to("found", Json, format);
    topology
}

pub fn of_tables(run: &Run) {
    let mut driver = run.start(&table_topology(run.format), 3);
    let (mut left, mut right, mut latest, mut results) = (Rows::new(), Rows::new(), Rows::new(), BTreeMap::new());
    for (id, value, time) in run.records(30) {
        match run.below(5) {
            0 | 1 => {
                let rows = Vec::from_iter(
                    (0..=run.below(3)).map(|_| if run.below(4) == 0 { left.get(&id).cloned() } else { run.row() }),
                );
                run.send(&mut driver, "left", id, Some(&Value::List(rows.iter().map(bag).collect())), time);
                latest.extend(rows.iter().flatten().map(|row| (id, row.clone())));
                rows.into_iter().for_each(|row| update(&mut left, id, row));
            }
            2 | 3 => {
                let row = run.row();
                ["right", "global"].iter().for_each(|topic| run.send(&mut driver, topic, id, row.as_ref(), time));
                update(&mut right, id, row);
            }
            _ => {
                run.send(&mut driver, "probes", id, Some(&value), time);
                let rows = [Some(id), foreign_id(&value)].map(|id| right.get(&id?));
                let expected = rows
                    .iter()
                    .flat_map(|row| vec![(id, Some(left_outer(&value, *row).text())); 1 + usize::from(row.is_some())]);
                assert_eq!(run.read(&mut driver, "found"), Vec::from_iter(expected));
            }
        }
        if run.below(2) == 0 {
            continue;
        }
        driver.commit().unwrap();
        for id in 0..KEYS {
            let (this, other) = (left.get(&id), right.get(&id));
            let joined = |row: Option<&Value>, rows: &Rows| Some(inner(row?, rows.get(&foreign_id(row?)?)?));
            let group = Vec::from_iter(left.values().filter(|row| foreign_id(row) == Some(id)));
            for (name, expected) in [
                ("inner", this.and(other).map(|_| pair(this, other))),
                ("left-outer", this.map(|_| pair(this, other))),
                ("outer", this.or(other).map(|_| pair(this, other))),
                ("foreign", joined(this, &right)),
                ("foreign-left", joined(this, &right).or(this.map(|_| pair(this, None)))),
                ("foreign-filtered", joined(latest.get(&id).filter(|row| is_kept(row)), &right)),
                ("foreign-self", joined(this, &left)),
                ("groups", (!group.is_empty()).then(|| bag(group))),
            ] {
                run.read(&mut driver, name).into_iter().for_each(|(id, row)| update(&mut results, (name, id), row));
                assert_eq!(results.get(&(name, id)), expected.map(|row| row.text()).as_ref(), "{name}, key {id}");
            }
        }
    }
}

pub fn of_streams(run: &Run) {
    let (topology, format, before, after) = (Topology::new("app"), run.format, run.below(20), run.below(20));
    let [left, right] = ["left", "right"].map(|name| topology.stream::<Key, Value>(name, Json, format));
    let options =
        |name| StreamJoin::new(name, JoinWindows::between(ms(before), ms(after)).grace(ms(30)), Json, format, format);
    left.join(&right, options("a"), inner).to("inner", Json, format);
    left.left_join(&right, options("b"), left_outer).to("left-outer", Json, format);
    left.outer_join(&right, options("c"), pair).to("outer", Json, format);
    let (mut driver, mut sides) = (run.start(&topology, 1), [Vec::new(), Vec::new()]);
    // As in Java, a record that arrives after its own window does not wait for a partner.
    for (id, value, time) in run.records(before.min(after) + 1) {
        let side = run.below(2) as usize;
        run.send(&mut driver, ["left", "right"][side], id, Some(&value), time);
        sides[side].push((id, value, time));
    }
    run.send(&mut driver, "left", KEYS, Some(&empty()), 1 << 40);
    let matches = |l: &(u64, Value, i64), r: &(u64, Value, i64)| {
        l.0 == r.0 && (-(before as i64)..=after as i64).contains(&(r.2 - l.2))
    };
    let ([left, right], mut expected) = (&sides, Vec::new());
    let both =
        left.iter().flat_map(|l| right.iter().filter(move |r| matches(l, r)).map(move |r| (l.0, inner(&l.1, &r.1))));
    let only_left = left.iter().filter(|l| !right.iter().any(|r| matches(l, r))).map(|l| (l.0, pair(Some(&l.1), None)));
    let only_right =
        right.iter().filter(|r| !left.iter().any(|l| matches(l, r))).map(|r| (r.0, pair(None, Some(&r.1))));
    for (name, more) in
        [("inner", Vec::from_iter(both)), ("left-outer", only_left.collect()), ("outer", only_right.collect())]
    {
        expected.extend(more.iter().map(|(id, value)| (*id, Some(value.text()))));
        let mut found = run.read(&mut driver, name);
        found.sort();
        expected.sort();
        assert_eq!(found, expected, "{name}");
    }
}

pub fn with_versions(run: &Run) {
    let (topology, format) = (Topology::new("app"), run.format);
    let table = topology.table::<Key, Value>("rows", Materialized::new("rows").versioned(ms(1 << 30)), Json, format);
    let (probes, grace) =
        (topology.stream::<Key, Value>("probes", Json, format), JoinGrace::new("a", ms(30), Json, format));
    probes.left_join_table_with_grace(&table, grace, left_outer).to("out", Json, format);
    let (mut driver, mut versions, mut probes) = (run.start(&topology, 1), BTreeMap::new(), Vec::new());
    for (id, value, time) in run.records(30) {
        if run.below(2) == 0 {
            versions.insert((id, time), run.row());
            run.send(&mut driver, "rows", id, versions[&(id, time)].as_ref(), time);
        } else {
            run.send(&mut driver, "probes", id, Some(&value), time);
            probes.push((id, value, time));
        }
    }
    run.send(&mut driver, "probes", KEYS, Some(&empty()), 1 << 20);
    probes.sort_by_key(|(id, _, time)| (*time, *id));
    let row = |id, time| versions.range((id, 0)..=(id, time)).next_back().and_then(|(_, row)| row.as_ref());
    let expected = probes.iter().map(|(id, value, time)| (*id, Some(left_outer(value, row(*id, *time)).text())));
    assert_eq!(run.read(&mut driver, "out"), Vec::from_iter(expected));
}

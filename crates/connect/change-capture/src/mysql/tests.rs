//! The parsers. The suite `mysql` of `interop/run` tests the connector against real servers.

use std::collections::BTreeSet;

use connect_api::Bytes;

use super::ddl::Parsed;
use super::gtid::{Gtid, GtidSet};
use super::input::Input;
use super::statement::{Statement, classify};
use super::table_map::TableMap;
use super::{json, rows};

fn random(mut state: u64) -> impl FnMut() -> u8 {
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    }
}

#[test]
fn alter_table_names_its_changed_and_dropped_columns() {
    let sql = "ALTER TABLE t RENAME COLUMN a TO b, CHANGE `c c` d int, RENAME INDEX f TO g, MODIFY h int, RENAME TO u, \
        DROP i, DROP COLUMN IF EXISTS `key`, DROP PRIMARY KEY, DROP INDEX j, ADD k int, ALTER l DROP DEFAULT, \
        CHANGE IF EXISTS m n int";
    let expected = [("a", Some("b")), ("c c", Some("d")), ("h", Some("h")), ("i", None), ("key", None)];
    let expected = expected.map(|(old, new)| (old.to_owned(), new.map(str::to_owned)));
    assert_eq!(Parsed::new(sql, false).column_changes(|_| false), expected);
}

#[test]
fn statements_name_their_tables() {
    let cases = [
        ("/* a */ -- b\n truncate /*!50000 TABLE */ `o``k` . t", "truncate o`k.t"),
        ("SET STATEMENT x = 'FOR' FOR TRUNCATE žá", "truncate d.žá"),
        ("INSERT IGNORE INTO a.b SELECT * FROM c", "change a.b"),
        ("UPDATE a JOIN b SET b.n = 1", "change "),
        ("DELETE a FROM b a", "change "),
        ("LOAD DATA INFILE 'TABLE' INTO TABLE t", "change d.t"),
        ("CREATE TABLE t AS SELECT 1", "change d.t"),
        ("CREATE TABLE IF NOT EXISTS t (`select` int COMMENT 'it\\'s SELECT')", "CREATE d.t false"),
        ("ALTER TABLE t RENAME INDEX a TO b, ADD c int", "ALTER d.t false"),
        ("ALTER TABLE t DROP a, ADD a int", "ALTER d.t true"),
        ("ALTER TABLE t ENGINE = InnoDB, ALGORITHM = INPLACE, DISABLE KEYS", "ALTER d.t false"),
        ("ALTER TABLE t MAX_ROWS = 9, PACK_KEYS = 1", "ALTER d.t false"),
        ("ALTER TABLE t ENGINE = CSV", "ALTER d.t true"),
        ("ALTER TABLE t REPAIR PARTITION p", "ALTER d.t true"),
        ("DROP INDEX `PRIMARY` ON t", "ALTER d.t true"),
        ("CREATE TABLE t (a int REFERENCES d.table (a))", "CREATE d.t false"),
        ("ALTER TABLE t DROP PARTITION p", "ALTER d.t true"),
        ("ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u", "ALTER d.t d.u true"),
        ("RENAME TABLE a TO b, c TO e.a", "ALTER d.a d.b d.c e.a true"),
        ("CREATE OR REPLACE TEMPORARY TABLE t (a int)", "temporary d.t"),
        ("CREATE TABLE t AS VALUES ROW(1)", "change d.t"),
        ("CREATE TABLE t (a int) PARTITION BY LIST (a) (PARTITION p VALUES IN (1))", "CREATE d.t false"),
        ("ALTER ONLINE IGNORE TABLE t ADD UNIQUE (a)", "ALTER d.t true"),
        ("DROP DATABASE IF EXISTS e", "DROP e. true"),
        ("OPTIMIZE TABLE a, e.`b`", "rebuild d.a e.b"),
        ("CREATE USER u IDENTIFIED BY 'secret'", ""),
    ];
    for (sql, expected) in cases {
        let found = match classify(sql, "d") {
            Statement::Truncate(name) => format!("truncate {name}"),
            Statement::Change(name) => format!("change {}", name.map(|name| name.to_string()).unwrap_or_default()),
            Statement::Ddl(ddl) => {
                let names = Vec::from_iter(ddl.names.iter().map(ToString::to_string)).join(" ");
                format!("{} {names} {}", ddl.action.name(), ddl.changes_rows)
            }
            Statement::Temporary(name) => format!("temporary {name}"),
            Statement::Rebuild(names) => {
                format!("rebuild {}", Vec::from_iter(names.iter().map(ToString::to_string)).join(" "))
            }
            Statement::Other => String::new(),
        };
        assert_eq!(found, expected, "{sql}");
    }
}

#[test]
fn alter_table_gives_the_next_shape_or_none() {
    let create = "CREATE TABLE d.t (a int unsigned PRIMARY KEY, `first` enum('x ', 'y'), c text COLLATE utf8_bin) CHARSET latin1";
    let table = Parsed::new(create, false).create("ascii").unwrap();
    let cases = [
        ("FORCE, ADD INDEX (c(1)), DROP PARTITION p, q", "a+ first:latin1[x,y] c:utf8mb3 /a"),
        ("RENAME COLUMN a TO c, RENAME COLUMN c TO a", "c+ first:latin1[x,y] a:utf8mb3 /c"),
        ("CHANGE a z bigint AFTER first, ADD n blob FIRST, DROP c", "n:binary first:latin1[x,y] z /z"),
        ("ADD (m char(1), n serial), DEFAULT CHARSET = ucs2, DROP first", "a+ c:utf8mb3 m:ucs2 n+ /a"),
        ("DROP PRIMARY KEY, ADD CONSTRAINT k PRIMARY KEY (c(3) DESC, a)", "a+ first:latin1[x,y] c:utf8mb3 /c,a"),
        ("CONVERT TO CHARACTER SET utf16 PARTITION BY KEY (a)", "a+ first:utf16[x,y] c:utf16 /a"),
        (
            "ADD IF NOT EXISTS c int, DROP IF EXISTS z, MODIFY first set('z') COMMENT 'KEY'",
            "a+ first:latin1[z] c:utf8mb3 /a",
        ),
        ("DROP PRIMARY KEY, ADD UNIQUE (a)", ""),
        (r"MODIFY first enum('\t')", ""),
        ("ADD n long varbinary", ""),
        ("DROP z", ""),
    ];
    for (clauses, expected) in cases {
        let found = Parsed::new(&format!("ALTER TABLE t {clauses}"), true).alter(&table).map(|shape| {
            let column = |it: &super::shape::ShapeColumn| {
                let text = format!(
                    "{}{}:{}[{}]",
                    it.name,
                    if it.is_unsigned { "+" } else { "" },
                    it.charset,
                    it.labels.join(",")
                );
                text.replace(":[]", "").replace("[]", "")
            };
            format!("{} /{}", Vec::from_iter(shape.columns.iter().map(column)).join(" "), shape.key.join(","))
        });
        assert_eq!(found.unwrap_or_default(), expected, "{clauses}");
    }
}

#[test]
fn gtid_set_has_what_was_added_in_any_order() {
    let gtid = |byte: u8| Gtid::MySql(([byte & 1; 16], "t".repeat(usize::from(byte & 2))), (byte >> 2).into());
    let (mut set, mut model) = (GtidSet::default(), BTreeSet::new());
    for byte in std::iter::repeat_with(random(1)).take(300) {
        set.add(&gtid(byte));
        model.insert(byte);
        assert!((0..=255).all(|byte| set.has(&gtid(byte)) == model.contains(&byte)), "{set}");
        assert_eq!(GtidSet::parse(&set.to_string()).as_ref(), Some(&set));
    }
}

#[test]
fn corrupt_events_do_not_panic() {
    let (mut next, mut decoded) = (random(2), 0);
    for code in (0..=255).cycle().take(50_000) {
        let bytes: Bytes = (0..next() % 64).map(|_| next() >> (next() % 8)).collect();
        let map = [&[0; 12][..], &[1, code, 2, next() >> (next() % 8), next() % 16, 0]].concat();
        TableMap::parse(&[&map[..], &bytes[..]].concat(), true);
        json::to_text(&bytes);
        classify(&String::from_utf8_lossy(&bytes), "");
        let row = TableMap::parse(&map, false)
            .and_then(|map| rows::read(&map.layouts, &mut Input(&bytes), &bytes, &mut Vec::new()));
        decoded += usize::from(row.is_some());
    }
    assert!(decoded > 1000, "{decoded}");
}

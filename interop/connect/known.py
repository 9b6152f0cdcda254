"""The intended differences from Apache's worker and Debezium. The manual's pages on Connect describe them.

A pattern matches the start of a line `CASE @PATH: APACHE != VLTAVA`.
"""

ABSENT = r'"\(absent\)"'
PLUGINS = r"rest \w+ /connector-plugins/[^@]*@/body(/configs)?"
# Apache's worker skips the record as invalid, and Vltava's writes it.
ACCEPTED = r" @: null != \{"

REST = [
    # Apache's worker responds with 500 to some invalid requests.
    (r"rest (POST /connectors: (malformed|unknown state)|PUT \S+/Absent/config/validate: |PATCH \S+/offsets: [a-z ]+)"
     r" @/(status|body/error_code): 500 != 400"),
    rf"rest GET \S+/tasks: \w+ @/body/0/config/task\.class: \S+ != {ABSENT}",
    # Both apply the level. Apache's response leaves out a logger that already has it.
    r"rest PUT /admin/loggers/some\.logger\?scope=other:  @/body/0:",
    # Hints for the layout of forms, and choices that depend on the installed plug-ins or that only Vltava offers.
    rf"{PLUGINS}/[^/]+(/definition)?/(display_name|width|importance|order|order_in_group):",
    r"rest GET \S+JsonConverter/config:  @/body/[^/]+/group:",
    rf"{PLUGINS}/[^/]+/value/recommended_values",
    # Keys that have no meaning for Vltava, and Vltava's additional keys.
    rf"{PLUGINS}/([^/]*\.plugin\.version|converter\.type): .* != {ABSENT}",
    rf"{PLUGINS}/(max\.line\.bytes|inexact\.copy\.handling\.mode|errors\.deadletterqueue\.[^/]+): {ABSENT}",
    rf"rest GET \S+Flatten\S+:  @/body/replace\.null\.with\.default: {ABSENT}",
    # Vltava names the keys that have no effect.
    rf"rest (PUT|PATCH) [^@]*@/body/warnings: {ABSENT}",
    # Validation finds more errors, and reports each for one key.
    rf"rest PUT \S+/validate: topic creation @/body/0: {ABSENT}",
    r"rest PUT \S+/validate: (no topics|topics and a pattern) @/body/1:",
    r"rest PUT \S+/validate: reads its dead letters @/body/0:",
]

DATA = [
    # A map without a schema keeps its order. Apache's has the order of Java's HashMap, as does our ValueToKey's key.
    r"(write|transform (?!ValueToKey))[^@]*: (map|map with nulls|other map) @[^:]*: order ",
    r"write (string key|utf-16 header): (map|map with nulls) @",
    r"transform ValueToKey[^@]*: (map|map with nulls) @/value/payload: order ",
    # Java prints the address of bytes.
    r"write (string key|utf-16 header): (empty )?bytes @",
    # Apache prints a time before 1970 as a time of day.
    r"(write simple header|transform (Cast|HeaderFrom)[^@]*): struct with nulls @[^:]*: .*23:59:59\.999Z.* != .*1969-",
    # Java 18 and older print more digits than the float needs.
    r"transform Cast\$Value spec=float32: int64 @/value/payload: 1\.70916853E12 != 1\.7091685E12",
    r"transform MaskField[^@]* @/key/payload/amount: 0 != 0\.00",
    # Vltava passes nulls on, and handles some values for which Apache fails.
    rf"(write (bytearray|boolean)|transform (MaskField|HeaderFrom|TimestampConverter))[^@]*: null[a-z ]*{ACCEPTED}",
    rf"transform Cast\$Value spec=\w+: (timestamp|date){ACCEPTED}",
    rf"transform SetSchemaMetadata[^@]*{ACCEPTED}",
    rf"transform TimestampConverter[^@]*=(Date|Time|Timestamp) [^@]*: (integer|date string|map){ACCEPTED}",
    # Apache reads invalid or mistyped JSON as some other value.
    (r'read [a-z ]*json \w+: (text (true story|\{"a":1\} x|\{"a":\{"b":\[1\.5]}}|12345678901234567890)'
     r"|envelope of a (wrong type|large int8)) @"),
    # Vltava keeps a number beyond the range of a double. Only this comparison reads it as infinite.
    r'read plain json \w+: text 1e400 @/\w+: "Infinity" != Infinity',
    # Apache's guesses for these headers lose data or have an incomplete schema. Envelopes are maps of mixed types.
    (r'read simple header: (envelope.*|binary [hiqfd]|text (0\.1234567890123|1,2|2024-02-30|\[]|\[1,"a"]|\[null,1]|\{}'
     r'|\{"a":1,"b":"x"}|\{"a":1} x)) @'),
]

POSTGRES = [
    # The order in which Debezium merges the objects of an array depends on the run. Vltava's is that of the payload.
    r"routing (expanded|nulls): record \d+ @/value/(schema/fields/a/items/fields|payload/a/\d): order ",
    # Debezium streams these values as null.
    r"postgres [^@]*types: record \d+ @\S+/name_\d+: null != ",
    r'postgres (connect|micros) public\.toasted: record \d+ @\S+/y: null != "(__debezium_unavailable_value|\?)"',
]

BINLOG = r"(mysql|mariadb) [^@]*@"
MYSQL = [
    # Debezium's snapshot has other text than its stream.
    rf'{BINLOG}\S+/timestamp_32: "\S+(03\.4|:00)Z" != "\S+\.[40]00Z"',
    rf'{BINLOG}\S+/json_42: "\{{\\"a\\": \[2, [^!]*!= "\{{\\"a\\":\[2,',
    # Debezium's stream pads a UUID that ends with a zero byte at its start.
    rf'{BINLOG}\S+/uuid_45: "00123e45-\S+ != "123e4567-',
    # Debezium takes these defaults from the DDL's text, with its escapes and in the server's time zone.
    rf"{BINLOG}\S+/(varchar_34|binary_36|timestamp_3[12])/default:",
    rf"{BINLOG}\S+/columns/(32|33|35|37|38)/defaultValueExpression:",
    r'mysql default: record \d+ @/value/payload/ddl: "CREATE TABLE `defaults`[^!]*03:02:03',
    # Vltava reads definitions from the server, which adds display widths and lacks a dropped table.
    rf"{BINLOG}\S+/columns/\d/length: null != 11",
    rf'{BINLOG}\S+/tableChanges/0/table: (?=.*"primaryKeyColumnNames": \[])(null != |.* != null)',
    # Debezium's DDL has the row number of the previous change.
    r"(mysql|mariadb) default: record \d+ @/value/payload/source/row: 1 != 0",
    # Debezium's BEGIN can have an earlier event's time.
    r"mariadb default transaction: record \d*[13579] @/value/payload/ts_ms:",
    rf"{BINLOG}/offsets/0/offset/vltava_(file_id|lists):",
]

KNOWN = [*REST, *DATA, *POSTGRES, *MYSQL]

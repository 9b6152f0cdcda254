//! How `kafka-console-consumer` prints a record: Kafka's formatters, by the names of their classes.

use internal_records::describe::CoordinatorLog;
use server_commands::log::described::document;
use terminal::output::time::type_name;
use vltava_client::ConsumerRecord;

use super::java;

/// The formatter where none is named.
pub(crate) const DEFAULT: &str = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";

/// A formatter with its properties.
#[derive(Clone, Debug)]
pub(crate) enum Formatter {
    /// Prints the columns that the properties select.
    Default(Box<Columns>),
    /// The same, also logged.
    Logging(Box<Columns>),
    /// Nothing.
    NoOp,
    /// Records of a coordinator's log as JSON, those of these kinds; none means all.
    Coordinator(CoordinatorLog, &'static [i16]),
}

/// The formatters of coordinators' records, by the names of their classes.
/// The numbers are the record types, from the start of a record's key, that the formatter prints.
const OF_COORDINATORS: &[(&str, CoordinatorLog, &[i16])] = &[
    ("OffsetsMessageFormatter", CoordinatorLog::Groups, &[0, 1]),
    ("GroupMetadataMessageFormatter", CoordinatorLog::Groups, &[2]),
    ("ShareGroupMessageFormatter", CoordinatorLog::Groups, &[10, 11, 12, 13, 14, 15]),
    ("TransactionLogMessageFormatter", CoordinatorLog::Transactions, &[]),
    ("ShareGroupStateMessageFormatter", CoordinatorLog::Shares, &[]),
];

/// The columns of the default formatter.
#[derive(Clone, Debug)]
pub(crate) struct Columns {
    /// True if control characters in records are escaped. `for_standard_output` sets it, not a property.
    escapes: bool,
    timestamp: bool,
    partition: bool,
    offset: bool,
    /// The delivery count of a record from a share group.
    delivery: bool,
    /// The record's leader epoch.
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    headers_deserializer: Deserializer,
}

/// How bytes become text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deserializer {
    /// As they are.
    Bytes,
    Integer,
    Short,
    Long,
    Float,
    Double,
    Boolean,
    Uuid,
    Void,
}

impl Formatter {
    /// The formatter of this class.
    pub(crate) fn new(class: &str, properties: &[(String, String)]) -> Result<Formatter, String> {
        // The package is ignored, and so is an outer class, which ends with `$`.
        let name = class.rsplit(['.', '$']).next().unwrap_or(class);
        Ok(match name {
            "DefaultMessageFormatter" => Formatter::Default(Box::new(Columns::new(properties)?)),
            "LoggingMessageFormatter" => Formatter::Logging(Box::new(Columns::new(properties)?)),
            "NoOpMessageFormatter" => Formatter::NoOp,
            name => match OF_COORDINATORS.iter().find(|(known, ..)| *known == name) {
                Some((_, log, kinds)) => Formatter::Coordinator(*log, kinds),
                None => {
                    let known = ["DefaultMessageFormatter", "LoggingMessageFormatter", "NoOpMessageFormatter"];
                    let known: Vec<&str> =
                        known.into_iter().chain(OF_COORDINATORS.iter().map(|(name, ..)| *name)).collect();
                    return Err(format!(
                        "--formatter {class}: custom Java classes are not supported; use one of {}",
                        known.join(", ")
                    ));
                }
            },
        })
    }

    /// Escapes the control characters of records if standard output is a terminal.
    pub(crate) fn for_standard_output(mut self) -> Formatter {
        if let Formatter::Default(columns) | Formatter::Logging(columns) = &mut self {
            columns.escapes = terminal::is_displayed();
        }
        self
    }

    /// Prints a record.
    pub(crate) fn print(&self, record: &ConsumerRecord, output: &mut Vec<u8>) -> Result<(), String> {
        let no_delivery_count = None;
        self.print_delivery(record, no_delivery_count, output)
    }

    /// Prints a record, with its delivery count if it comes from a share group.
    pub(crate) fn print_delivery(
        &self,
        record: &ConsumerRecord,
        delivery: Option<i16>,
        output: &mut Vec<u8>,
    ) -> Result<(), String> {
        match self {
            Formatter::NoOp => Ok(()),
            Formatter::Coordinator(log, kinds) => {
                // Transaction markers never get here, and every coordinator record has a key.
                let Some(key) = &record.key else { return Ok(()) };
                // A record of another type has no document, and prints nothing.
                let decoded = document(*log, kinds, key, record.value.as_ref());
                let decoded = decoded
                    .map_err(|error| format!("Could not read record at offset {} due to: {error}", record.offset))?;
                // Kafka's formatters print no line break here. `json` escapes control characters on a terminal.
                output.extend(terminal::json(decoded.unwrap_or_default()).into_bytes());
                Ok(())
            }
            Formatter::Default(columns) => columns.print(record, delivery, output),
            Formatter::Logging(columns) => {
                let text = |bytes: &Option<bytes::Bytes>| match bytes {
                    Some(bytes) => terminal::visible(&String::from_utf8_lossy(bytes)),
                    None => "null".to_owned(),
                };
                terminal::warn(&format!(
                    "{}:{}, key: {}, value: {}",
                    type_name(record.timestamp_type),
                    record.timestamp_ms,
                    text(&record.key),
                    text(&record.value)
                ));
                columns.print(record, delivery, output)
            }
        }
    }
}

impl Columns {
    /// Applies the formatter's properties. By default, only the value is printed. An unknown property only causes a
    /// warning, but an unknown deserializer is an error.
    fn new(properties: &[(String, String)]) -> Result<Columns, String> {
        let mut columns = Columns {
            escapes: false,
            timestamp: false,
            partition: false,
            offset: false,
            delivery: false,
            epoch: false,
            headers: false,
            key: false,
            value: true,
            key_separator: "\t".to_owned(),
            line_separator: "\n".to_owned(),
            headers_separator: ",".to_owned(),
            null_literal: "null".to_owned(),
            key_deserializer: Deserializer::Bytes,
            value_deserializer: Deserializer::Bytes,
            headers_deserializer: Deserializer::Bytes,
        };
        for (key, value) in properties {
            let is_true = value.trim().eq_ignore_ascii_case("true");
            match key.as_str() {
                "print.timestamp" => columns.timestamp = is_true,
                "print.partition" => columns.partition = is_true,
                "print.offset" => columns.offset = is_true,
                "print.delivery" => columns.delivery = is_true,
                "print.epoch" => columns.epoch = is_true,
                "print.headers" => columns.headers = is_true,
                "print.key" => columns.key = is_true,
                "print.value" => columns.value = is_true,
                "key.separator" => columns.key_separator.clone_from(value),
                "line.separator" => columns.line_separator.clone_from(value),
                "headers.separator" => columns.headers_separator.clone_from(value),
                "null.literal" => columns.null_literal.clone_from(value),
                "key.deserializer" => columns.key_deserializer = Deserializer::of_class(value)?,
                "value.deserializer" => columns.value_deserializer = Deserializer::of_class(value)?,
                "headers.deserializer" => columns.headers_deserializer = Deserializer::of_class(value)?,
                other => terminal::warn(&format!("unknown --formatter-property {other}")),
            }
        }
        Ok(columns)
    }

    /// Appends the selected columns of a record. `delivery` is its delivery count in a share group.
    fn print(&self, record: &ConsumerRecord, delivery: Option<i16>, output: &mut Vec<u8>) -> Result<(), String> {
        // The printed columns, in Kafka's order. The key separator goes between them, and the line separator after the
        // last.
        let printed = [
            self.timestamp,
            self.partition,
            self.offset,
            self.delivery,
            self.epoch,
            self.headers,
            self.key,
            self.value,
        ];
        let last = printed.iter().rposition(|printed| *printed);
        for column in (0..printed.len()).filter(|column| printed[*column]) {
            // The numbers are the indices into `printed`.
            match column {
                0 => {
                    output.extend(format!("{}:{}", type_name(record.timestamp_type), record.timestamp_ms).into_bytes())
                }
                1 => output.extend(format!("Partition:{}", record.partition.partition).into_bytes()),
                2 => output.extend(format!("Offset:{}", record.offset).into_bytes()),
                3 => match delivery {
                    Some(count) => output.extend(format!("Delivery:{count}").into_bytes()),
                    None => output.extend_from_slice(b"Delivery:NOT_PRESENT"),
                },
                4 => {
                    let epoch = record.leader_epoch.map_or_else(|| "NOT_PRESENT".to_owned(), |epoch| epoch.to_string());
                    output.extend(format!("Epoch:{epoch}").into_bytes());
                }
                5 => self.print_headers(record, output)?,
                6 => self.text(self.key_deserializer, record.key.as_deref(), output)?,
                _ => self.text(self.value_deserializer, record.value.as_deref(), output)?,
            }
            let separator = if Some(column) == last { &self.line_separator } else { &self.key_separator };
            output.extend_from_slice(separator.as_bytes());
        }
        Ok(())
    }

    fn print_headers(&self, record: &ConsumerRecord, output: &mut Vec<u8>) -> Result<(), String> {
        if record.headers.is_empty() {
            output.extend_from_slice(b"NO_HEADERS");
        }
        for (index, header) in record.headers.iter().enumerate() {
            if index > 0 {
                output.extend_from_slice(self.headers_separator.as_bytes());
            }
            self.text(Deserializer::Bytes, Some(&header.key[..]), output)?;
            output.push(b':');
            self.text(self.headers_deserializer, header.value.as_deref(), output)?;
        }
        Ok(())
    }

    /// Appends a key, a value or a part of a header as text. `None` is a null.
    fn text(&self, deserializer: Deserializer, bytes: Option<&[u8]>, output: &mut Vec<u8>) -> Result<(), String> {
        match bytes {
            None => output.extend_from_slice(self.null_literal.as_bytes()),
            Some(bytes) if self.escapes => {
                let mut text = Vec::new();
                deserializer.text(bytes, &mut text)?;
                terminal::append_escaped(output, &text);
            }
            Some(bytes) => deserializer.text(bytes, output)?,
        }
        Ok(())
    }
}

impl Deserializer {
    /// The deserializer for the name of one of Kafka's classes, whose package is ignored.
    fn of_class(class: &str) -> Result<Deserializer, String> {
        let name = class.rsplit('.').next().unwrap_or(class);
        Ok(match name.strip_suffix("Deserializer").unwrap_or(name) {
            "String" | "ByteArray" | "Bytes" | "ByteBuffer" => Deserializer::Bytes,
            "Integer" => Deserializer::Integer,
            "Short" => Deserializer::Short,
            "Long" => Deserializer::Long,
            "Float" => Deserializer::Float,
            "Double" => Deserializer::Double,
            "Boolean" => Deserializer::Boolean,
            "UUID" => Deserializer::Uuid,
            "Void" => Deserializer::Void,
            _ => {
                return Err(format!(
                    "{class}: custom Java classes are not supported; use one of Kafka's deserializers for String, \
                     ByteArray, Integer, Short, Long, Float, Double, Boolean, UUID or Void"
                ));
            }
        })
    }

    /// Appends the text of these bytes. Fails if their length or value does not fit the type.
    fn text(self, bytes: &[u8], output: &mut Vec<u8>) -> Result<(), String> {
        let wrong = |size: usize| format!("Size of data received by the deserializer is not {size}");
        fn exactly<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
            bytes.try_into().ok()
        }
        let text = match self {
            Deserializer::Bytes => {
                output.extend_from_slice(bytes);
                return Ok(());
            }
            Deserializer::Integer => i32::from_be_bytes(exactly(bytes).ok_or_else(|| wrong(4))?).to_string(),
            Deserializer::Short => i16::from_be_bytes(exactly(bytes).ok_or_else(|| wrong(2))?).to_string(),
            Deserializer::Long => i64::from_be_bytes(exactly(bytes).ok_or_else(|| wrong(8))?).to_string(),
            Deserializer::Float => {
                let number = f32::from_be_bytes(exactly(bytes).ok_or_else(|| wrong(4))?);
                // Convert through the decimal digits, because widening turns 0.1 into 0.10000000149011612.
                decimal(number.to_string().parse().unwrap_or(f64::from(number)))
            }
            Deserializer::Double => decimal(f64::from_be_bytes(exactly(bytes).ok_or_else(|| wrong(8))?)),
            Deserializer::Boolean => match bytes {
                [0] => "false".to_owned(),
                [1] => "true".to_owned(),
                // Java's bytes are signed.
                [byte] => {
                    return Err(format!("Unexpected byte received by BooleanDeserializer: {}", byte.cast_signed()));
                }
                _ => return Err(wrong(1)),
            },
            // The text of a UUID is what Kafka's serializer writes.
            Deserializer::Uuid => String::from_utf8_lossy(bytes).into_owned(),
            // Only a null fits this type, and nulls do not get here.
            Deserializer::Void => return Err("Data should be null for a VoidDeserializer.".to_owned()),
        };
        output.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

/// A number as Java prints it: always with a fraction. `java::double` leaves an infinity as Rust's `inf`.
fn decimal(number: f64) -> String {
    java::double(number).replace("inf", "Infinity")
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::{Header, TimestampType, TopicPartition};

    fn print(properties: &[(&str, &str)], record: &ConsumerRecord) -> Result<String, String> {
        let properties: Vec<(String, String)> =
            properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let mut output = Vec::new();
        Formatter::new(DEFAULT, &properties)?.print(record, &mut output)?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            partition: TopicPartition::new("t", 1),
            offset: 7,
            timestamp_ms: 5,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: None,
            key: None,
            value: Some(vec![0, 0, 0, 9].into()),
            headers: vec![Header { key: "h".into(), value: Some("1".into()) }],
        }
    }

    #[test]
    fn columns_are_in_kafkas_order() {
        let all = [
            ("print.timestamp", "true"),
            ("print.partition", "true"),
            ("print.offset", "true"),
            ("print.headers", "true"),
            ("print.key", "true"),
            ("key.separator", "|"),
            ("value.deserializer", "org.apache.kafka.common.serialization.IntegerDeserializer"),
        ];
        assert_eq!(print(&all, &record()), Ok("CreateTime:5|Partition:1|Offset:7|h:1|null|9\n".to_owned()));
        assert_eq!(print(&[("print.value", "false"), ("print.key", "true")], &record()), Ok("null\n".to_owned()));
    }

    /// Bytes and texts are those of Apache Kafka 4.3.1.
    #[test]
    fn records_of_coordinators_are_printed_as_kafkas_formatters_do() {
        let hex = |text: &str| -> bytes::Bytes {
            let byte =
                |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("digits"), 16).expect("a byte");
            text.as_bytes().chunks(2).map(byte).collect()
        };
        let print = |class: &str, key: &str, value: Option<&str>| {
            let class = format!("org.apache.kafka.tools.consumer.{class}");
            let record = ConsumerRecord { key: Some(hex(key)), value: value.map(hex), ..record() };
            let mut output = Vec::new();
            let printed = Formatter::new(&class, &[]).expect("known").print(&record, &mut output);
            printed.map(|()| String::from_utf8_lossy(&output).into_owned())
        };
        let offset = ("000100016700017400000003", "000300000000000000050000000200016d0000000000000009");
        assert_eq!(
            print("OffsetsMessageFormatter", offset.0, Some(offset.1)).as_deref(),
            Ok(concat!(
                r#"{"key":{"type":1,"data":{"group":"g","topic":"t","partition":3}},"#,
                r#""value":{"version":3,"data":{"offset":5,"leaderEpoch":2,"metadata":"m","commitTimestamp":9}}}"#
            ))
        );
        assert_eq!(
            print("OffsetsMessageFormatter", offset.0, None).as_deref(),
            Ok(r#"{"key":{"type":1,"data":{"group":"g","topic":"t","partition":3}},"value":null}"#)
        );
        assert_eq!(print("GroupMetadataMessageFormatter", offset.0, Some(offset.1)).as_deref(), Ok(""));
        let group = "00030008636f6e73756d657200000001000572616e676500016c00000000000000040000000100016cffff00016300022f680000000100000002\
                     0000000a000000000000ffffffff000000020102";
        assert_eq!(
            print("GroupMetadataMessageFormatter", "0002000167", Some(group)).as_deref(),
            Ok(concat!(
                r#"{"key":{"type":2,"data":{"group":"g"}},"value":{"version":3,"data":{"protocolType":"consumer","generation":1,"#,
                r#""protocol":"range","leader":"l","currentStateTimestamp":4,"members":[{"memberId":"l","groupInstanceId":null,"#,
                r#""clientId":"c","clientHost":"/h","rebalanceTimeout":1,"sessionTimeout":2,"subscription":"AAAAAAAA/////w==","#,
                r#""assignment":"AQI="}]}}}"#
            ))
        );
        let transaction =
            "0001000000000000000100020000000301020274030000000000000001000000000000000004000000000000000500";
        assert_eq!(
            print("TransactionLogMessageFormatter", "0000000178", Some(transaction)).as_deref(),
            Ok(concat!(
                r#"{"key":{"type":0,"data":{"transactionalId":"x"}},"value":{"version":1,"data":{"producerId":1,"producerEpoch":2,"#,
                r#""transactionTimeoutMs":3,"transactionStatus":1,"transactionPartitions":[{"topic":"t","partitionIds":[0,1]}],"#,
                r#""transactionLastUpdateTimestampMs":4,"transactionStartTimestampMs":5}}}"#
            ))
        );
        assert_eq!(print("OffsetsMessageFormatter", "00630102", None).as_deref(), Ok(""), "a kind that is not known");
        let torn = print("OffsetsMessageFormatter", offset.0, Some("00030102"));
        assert!(torn.is_err_and(|why| why.starts_with("Could not read record at offset 7 due to: ")));
    }

    #[test]
    fn fractions_are_printed_as_java_does() {
        let shown = |class: &str, bytes: &[u8]| {
            let record = ConsumerRecord { value: Some(bytes.to_vec().into()), ..record() };
            print(&[("value.deserializer", class)], &record).expect("a number")
        };
        assert_eq!(shown("FloatDeserializer", &0.1_f32.to_be_bytes()), "0.1\n");
        assert_eq!(shown("DoubleDeserializer", &1e10_f64.to_be_bytes()), "1.0E10\n");
        assert_eq!(shown("DoubleDeserializer", &f64::NEG_INFINITY.to_be_bytes()), "-Infinity\n");
    }

    #[test]
    fn undecodable_input_is_reported() {
        let long = [("value.deserializer", "LongDeserializer")];
        assert!(print(&long, &record()).is_err_and(|why| why.contains("not 8")));
        assert!(print(&[("key.deserializer", "com.example.Mine")], &record()).is_err());
        assert!(Formatter::new("com.example.Mine", &[]).is_err());
        assert_eq!((decimal(1.0), decimal(0.5)), ("1.0".to_owned(), "0.5".to_owned()));
    }

    #[test]
    fn an_invalid_boolean_is_reported_with_its_value() {
        let error = Deserializer::Boolean.text(&[0xff], &mut Vec::new()).unwrap_err();
        assert_eq!(error, "Unexpected byte received by BooleanDeserializer: -1");
    }
}

//! `ByteArrayConverter`, `BooleanConverter` and the converters of big-endian numbers.

use bytes::Bytes;
use connect_api::{Converter, Data, Encoded, Error, RawHeader, Result, Schema, Step, Type, Value};

/// The converter for values of this type.
pub(super) fn new(kind: Type) -> Box<dyn Converter> {
    Box::new(Binary { schema: Schema::of(kind).with_optional(true) })
}

struct Binary {
    schema: Schema,
}

impl Binary {
    /// Returns `None` if the bytes have the wrong size for the type, or are not a boolean.
    fn read(&self, bytes: &Bytes) -> Option<Value> {
        Some(match (&self.schema.kind, &bytes[..]) {
            (Type::Bytes, _) => Value::Bytes(bytes.clone()),
            (Type::Boolean, [flag @ (0 | 1)]) => Value::Boolean(*flag == 1),
            (Type::Int16, bytes) => i16::from_be_bytes(bytes.try_into().ok()?).into(),
            (Type::Int32, bytes) => i32::from_be_bytes(bytes.try_into().ok()?).into(),
            (Type::Int64, bytes) => i64::from_be_bytes(bytes.try_into().ok()?).into(),
            (Type::Float32, bytes) => f32::from_be_bytes(bytes.try_into().ok()?).into(),
            (Type::Float64, bytes) => f64::from_be_bytes(bytes.try_into().ok()?).into(),
            _ => return None,
        })
    }
}

impl Converter for Binary {
    /// Bytes are returned without a copy, and other values are appended to `out`. The result is always `Step::Done`,
    /// because this converter never has to fetch a schema first.
    fn encode<'a>(
        &mut self,
        _topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        _headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        match (&self.schema.kind, &data.value) {
            (_, Value::Null) => return Ok(Step::Done(Encoded::Null)),
            (Type::Bytes, Value::Bytes(bytes)) => return Ok(Step::Done(Encoded::Borrowed(bytes))),
            (Type::Boolean, Value::Boolean(flag)) => out.push(u8::from(*flag)),
            (Type::Int16, Value::Int16(number)) => out.extend(number.to_be_bytes()),
            (Type::Int32, Value::Int32(number)) => out.extend(number.to_be_bytes()),
            (Type::Int64, Value::Int64(number)) => out.extend(number.to_be_bytes()),
            (Type::Float32, Value::Float32(number)) => out.extend(number.to_be_bytes()),
            (Type::Float64, Value::Float64(number)) => out.extend(number.to_be_bytes()),
            (kind, value) => {
                let expected = kind.name();
                let found = value.type_name();
                return Err(Error::data(format!(
                    "the converter writes only {expected}, but the value is {found}; choose another converter"
                )));
            }
        }
        Ok(Step::Done(Encoded::Written))
    }

    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, _headers: &[RawHeader]) -> Result<Step<Data>> {
        let value = match bytes {
            None => Value::Null,
            Some(bytes) => self.read(bytes).ok_or_else(|| {
                let count = bytes.len();
                let kind = self.schema.kind.name();
                Error::data(format!("these {count} bytes are not a binary {kind}; choose another converter"))
            })?,
        };
        Ok(Step::Done(Data::new(self.schema.clone(), value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converters::testing::Harness;

    #[test]
    fn values_are_big_endian_and_of_one_type() {
        let cases: [(&str, Value, &[u8]); 7] = [
            ("ByteArray", Bytes::from_static(b"\xff").into(), b"\xff"),
            ("Boolean", true.into(), &[1]),
            ("Short", 258i16.into(), &[1, 2]),
            ("Integer", (-2).into(), &[255, 255, 255, 254]),
            ("Long", 1i64.into(), &[0, 0, 0, 0, 0, 0, 0, 1]),
            ("Float", 1f32.into(), &[63, 128, 0, 0]),
            ("Double", 2f64.into(), &[64, 0, 0, 0, 0, 0, 0, 0]),
        ];
        for (name, value, bytes) in cases {
            let mut converter = Harness::new(&format!("{name}Converter"), &[]);
            let data = converter.decode(bytes).unwrap();
            assert_eq!(data.value, value);
            assert_eq!(converter.encode(&data).unwrap().unwrap(), bytes);
            assert_eq!(converter.encode(&Data::NULL), Ok(None));
            assert!(converter.encode(&Data::schemaless("text")).is_err());
            assert_eq!(converter.decode([0; 3]).is_ok(), name == "ByteArray");
        }
    }
}

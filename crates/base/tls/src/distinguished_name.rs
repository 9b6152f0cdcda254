//! Formats a certificate's subject as Java does (RFC 2253, `X500Principal.getName`), because ACLs contain such names.
//!
//! The most specific attribute comes first: `CN=alice,OU=sales,O=Example,C=CZ`. An attribute without a short name is
//! written as its OID and its hex-encoded value: `1.2.840.113549.1.9.1=#1613…`.

use std::fmt::Write;

use x509_parser::x509::AttributeTypeAndValue;

/// The attribute types that have a short name in RFC 2253.
const SHORT_NAMES: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The tags of the ASN.1 string types.
const UTF8_STRING: u32 = 0x0c;
const PRINTABLE_STRING: u32 = 0x13;
const T61_STRING: u32 = 0x14;
const IA5_STRING: u32 = 0x16;
const GENERAL_STRING: u32 = 0x1b;
const BMP_STRING: u32 = 0x1e;

/// The subject of a DER certificate. `None` if it cannot be parsed.
pub fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    // A certificate lists the most general part first. A part can have several attributes, which `+` joins.
    let parts: Vec<_> = certificate.subject().iter_rdn().collect();
    let mut text = String::new();
    for part in parts.into_iter().rev() {
        if !text.is_empty() {
            text.push(',');
        }
        for (index, attribute) in part.iter().enumerate() {
            if index > 0 {
                text.push('+');
            }
            write_attribute(&mut text, attribute)?;
        }
    }
    Some(text)
}

/// Appends `TYPE=value`. `None` if the value is too long to be encoded.
fn write_attribute(text: &mut String, attribute: &AttributeTypeAndValue<'_>) -> Option<()> {
    let oid = attribute.attr_type().to_id_string();
    let short = SHORT_NAMES.iter().find(|(known, _)| *known == oid).map(|(_, short)| *short);
    let tag = attribute.attr_value().header.tag().0;
    let bytes = attribute.attr_value().data;
    write!(text, "{}=", short.unwrap_or(&oid)).ok()?;
    // Only an attribute with both a short name and a string value is written as text.
    match short.and_then(|_| text_of(tag, bytes)) {
        Some(value) => write_escaped(text, &value),
        None => {
            // Write the DER encoding of the value in hex: tag, length and content.
            write!(text, "#{tag:02x}").ok()?;
            length_of(bytes)?.iter().chain(bytes).try_for_each(|byte| write!(text, "{byte:02x}")).ok()?;
        }
    }
    Some(())
}

/// Decodes a value, if Java treats its type as a string.
fn text_of(tag: u32, bytes: &[u8]) -> Option<String> {
    match tag {
        UTF8_STRING => String::from_utf8(bytes.to_vec()).ok(),
        PRINTABLE_STRING | T61_STRING | IA5_STRING | GENERAL_STRING => {
            Some(bytes.iter().map(|byte| char::from(*byte)).collect())
        }
        BMP_STRING if bytes.len().is_multiple_of(2) => {
            let units = bytes.chunks_exact(2).map(|unit| u16::from_be_bytes([unit[0], unit[1]]));
            char::decode_utf16(units).collect::<Result<String, _>>().ok()
        }
        _ => None,
    }
}

/// Encodes the length field of a DER element. `None` if the length needs more than two bytes.
fn length_of(content: &[u8]) -> Option<Vec<u8>> {
    Some(match u16::try_from(content.len()).ok()?.to_be_bytes() {
        [0, length @ ..=0x7f] => vec![length],
        [0, length] => vec![0x81, length],
        [high, low] => vec![0x82, high, low],
    })
}

/// Escapes as in RFC 2253, section 2.4. Like Java, it also escapes every `=` and `#`, all leading and trailing blanks,
/// and NUL.
fn write_escaped(text: &mut String, value: &str) {
    // The blanks (spaces and CRs) before `first` and after `last` are the leading and the trailing ones.
    let is_not_blank = |character: char| !matches!(character, ' ' | '\r');
    let first = value.find(is_not_blank).unwrap_or(value.len());
    let last = value.rfind(is_not_blank).unwrap_or(0);
    for (index, character) in value.char_indices() {
        let is_special = matches!(character, ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\');
        if is_special || index < first || index > last {
            text.push('\\');
        }
        match character {
            '\0' => text.push_str("\\00"),
            _ => text.push(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::string::{BmpString, TeletexString};
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    fn subject_of(parts: Vec<(DnType, impl Into<DnValue>)>) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in parts {
            params.distinguished_name.push(kind, value);
        }
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        subject(certificate.der()).unwrap()
    }

    #[test]
    fn most_specific_attribute_comes_first() {
        let parts = vec![
            (DnType::CountryName, "CZ"),
            (DnType::OrganizationName, "Example"),
            (DnType::OrganizationalUnitName, "sales"),
            (DnType::CommonName, "alice"),
        ];
        assert_eq!(subject_of(parts), "CN=alice,OU=sales,O=Example,C=CZ");
    }

    #[test]
    fn special_characters_are_escaped() {
        assert_eq!(subject_of(vec![(DnType::CommonName, "a,b+c\"d")]), "CN=a\\,b\\+c\\\"d");
        assert_eq!(subject_of(vec![(DnType::CommonName, "#x ")]), "CN=\\#x\\ ");
        assert_eq!(subject_of(vec![(DnType::CommonName, "a=b#c")]), "CN=a\\=b\\#c");
        assert_eq!(subject_of(vec![(DnType::CommonName, "  x y\r ")]), "CN=\\ \\ x y\\\r\\ ");
        assert_eq!(subject_of(vec![(DnType::CommonName, "  ")]), "CN=\\ \\ ");
        assert_eq!(subject_of(vec![(DnType::CommonName, "alice\0.test")]), "CN=alice\\00.test");
    }

    #[test]
    fn other_attributes_are_written_as_oid_and_hex() {
        let email = DnType::CustomDnType(vec![1, 2, 840, 113549, 1, 9, 1]);
        let text = subject_of(vec![(email, "a@b"), (DnType::CommonName, "alice")]);
        assert_eq!(text, "CN=alice,1.2.840.113549.1.9.1=#0c03614062");
        let long = subject_of(vec![(DnType::CustomDnType(vec![1, 2, 3]), "a".repeat(200))]);
        assert_eq!(long, format!("1.2.3=#0c81c8{}", "61".repeat(200)));
    }

    #[test]
    fn legacy_string_types_are_decoded() {
        let wide = DnValue::BmpString(BmpString::try_from("žluť").unwrap());
        let narrow = DnValue::TeletexString(TeletexString::try_from("kun").unwrap());
        let text = subject_of(vec![(DnType::OrganizationName, narrow), (DnType::CommonName, wide)]);
        assert_eq!(text, "CN=žluť,O=kun");
    }

    #[test]
    fn malformed_certificate_has_no_subject() {
        assert_eq!(subject(b""), None);
        assert_eq!(subject(&[0x30, 0x82, 0xff, 0xff]), None);
    }
}

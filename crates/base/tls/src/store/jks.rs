//! JKS: Java's key store format before PKCS#12, and still Kafka's default store type.
//!
//! ```text
//!  FEEDFEED, version 2, count, entries …, SHA-1(password as UTF-16, "Mighty Aphrodite", everything before)
//!  entry 1: alias, time, protected key, chain        entry 2: alias, time, certificate
//! ```
//!
//! A private key is encrypted with a chain of SHA-1 digests of the password and a salt. That is weak, and is supported
//! only so that existing stores can be read.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{Entries, Identity, MAX_CERTIFICATES, StoreError};
use crate::der::{OCTET_STRING, SEQUENCE, content};

const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const MALFORMED: StoreError = StoreError::Malformed("JKS");
/// A constant input to the digest at the end of every store.
const WHITENER: &[u8] = b"Mighty Aphrodite";

pub(super) fn is_jks(bytes: &[u8]) -> bool {
    bytes.starts_with(&MAGIC)
}

/// Parses a store. As in Java, the final digest is not verified without `password`, and certificates can still be read.
/// Without `key_password`, private keys are skipped.
pub(super) fn read(bytes: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<Entries, StoreError> {
    let end = bytes.len().checked_sub(SHA1_OUTPUT_LEN).ok_or(MALFORMED)?;
    let (content, sum) = bytes.split_at(end);
    if let Some(password) = password {
        let expected = sha1(&[&utf16(password), WHITENER, content]);
        verify_slices_are_equal(&expected, sum).map_err(|_| StoreError::Password)?;
    }

    let mut reader = Reader(content.get(MAGIC.len()..).ok_or(MALFORMED)?);
    let version = reader.number()?;
    if !matches!(version, 1 | 2) {
        return Err(MALFORMED);
    }

    let mut entries = Entries::default();
    // The limit applies to the chains and the trusted certificates together.
    let mut certificates = 0;
    for _ in 0..reader.number()? {
        let tag = reader.number()?;
        // The entry's alias and its time of creation are not needed.
        reader.text()?;
        reader.take(8)?;
        match tag {
            // A private key with its chain.
            1 => {
                let protected = reader.block()?;
                let mut chain = Vec::new();
                for _ in 0..reader.number()? {
                    chain.push(reader.certificate(version)?);
                    certificates += 1;
                    if certificates > MAX_CERTIFICATES {
                        return Err(StoreError::TooLarge);
                    }
                }
                // As in Java, the leaf certificate of a key is trusted too.
                entries.trusted.extend(chain.first().cloned());
                // An `Identity` is a key with the certificates to present in a handshake, so it needs at least one.
                if let Some(password) = key_password
                    && !chain.is_empty()
                {
                    let key = PrivatePkcs8KeyDer::from(unprotect(protected, password)?).into();
                    entries.keys.push(Identity { chain, key });
                }
            }
            // A trusted certificate.
            2 => {
                certificates += 1;
                if certificates > MAX_CERTIFICATES {
                    return Err(StoreError::TooLarge);
                }
                entries.trusted.push(reader.certificate(version)?);
            }
            _ => return Err(MALFORMED),
        }
    }
    Ok(entries)
}

/// Decrypts a private key (PKCS#8). The encrypted data consists of the salt, the masked key and a checksum.
fn unprotect(protected: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let (salt, rest) = masked(protected)?.split_at_checked(SHA1_OUTPUT_LEN).ok_or(MALFORMED)?;
    let end = rest.len().checked_sub(SHA1_OUTPUT_LEN).ok_or(MALFORMED)?;
    let (masked, check) = rest.split_at(end);
    let password = utf16(password);
    // Each block of the mask is the digest of the password and the previous block. The salt starts the chain.
    let mut mask = sha1(&[&password, salt]);
    let mut key = Vec::with_capacity(masked.len());
    for block in masked.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(&mask).map(|(byte, mask)| byte ^ mask));
        mask = sha1(&[&password, &mask]);
    }
    verify_slices_are_equal(&sha1(&[&password, &key]), check).map_err(|_| StoreError::Password)?;
    Ok(key)
}

/// Extracts the data of an encrypted key, `SEQUENCE { algorithm, OCTET STRING }`. The algorithm is ignored, because JKS
/// has only Sun's proprietary one.
fn masked(protected: &[u8]) -> Result<&[u8], StoreError> {
    // `content` returns the content of the first DER element, which must have this tag, and the bytes after it.
    let (parts, _) = content(protected, SEQUENCE).ok_or(MALFORMED)?;
    let (_, masked) = content(parts, SEQUENCE).ok_or(MALFORMED)?;
    content(masked, OCTET_STRING).map(|(masked, _)| masked).ok_or(MALFORMED)
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], StoreError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(MALFORMED)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self) -> Result<u32, StoreError> {
        let bytes = self.take(4)?;
        Ok(u32::from_be_bytes(bytes.try_into().map_err(|_| MALFORMED)?))
    }

    /// Reads bytes with a two-byte length prefix.
    fn text(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.take(2)?;
        self.take(usize::from(u16::from_be_bytes([length[0], length[1]])))
    }

    /// Reads bytes with a four-byte length prefix.
    fn block(&mut self) -> Result<&'a [u8], StoreError> {
        let length = self.number()?;
        self.take(length as usize)
    }

    /// Reads a certificate. In version 2 of the format, the name of its type comes first.
    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, StoreError> {
        if version == 2 && self.text()? != b"X.509" {
            return Err(MALFORMED);
        }
        Ok(CertificateDer::from(self.block()?.to_vec()))
    }
}

/// Encodes a password as Java does, in big-endian UTF-16.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; SHA1_OUTPUT_LEN] {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts.iter() {
        context.update(part);
    }
    let mut sum = [0; SHA1_OUTPUT_LEN];
    sum.copy_from_slice(context.finish().as_ref());
    sum
}

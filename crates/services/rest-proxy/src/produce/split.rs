//! Finds the ends of JSON objects that arrive in pieces. It reads each byte once. The parser checks the syntax.

use data::json::Nesting;
use http_server::MAX_JSON_DEPTH;

use crate::error::{Code, Result};

#[derive(Default)]
pub(super) struct Splitter {
    /// The number of open objects and arrays, and whether a string is open, after the bytes consumed so far.
    nesting: Nesting,
}

impl Splitter {
    pub(super) fn is_between_objects(&self) -> bool {
        self.nesting.depth() == 0
    }

    /// Consumes bytes up to the end of an object, and returns their number. `None` if the object continues.
    pub(super) fn find_end(&mut self, bytes: &[u8]) -> Result<Option<usize>> {
        // The previous piece may have ended inside a string. `skip_string` returns the length of its rest, or 0 outside
        // one.
        let mut position = self.nesting.skip_string(bytes);
        while let Some(&byte) = bytes.get(position) {
            position += 1;
            if self.is_between_objects() && byte != b'{' && !byte.is_ascii_whitespace() {
                return Err(Code::BadRequest.with("invalid JSON: expected an object"));
            }

            self.nesting.advance(byte);
            match byte {
                b'"' => position += self.nesting.skip_string(&bytes[position..]),
                b'{' | b'[' if self.nesting.depth() > MAX_JSON_DEPTH => {
                    let text = format_args!("the JSON nests deeper than the limit of {MAX_JSON_DEPTH}");
                    return Err(Code::BadRequest.with(text));
                }
                b'}' | b']' if self.is_between_objects() => return Ok(Some(position)),
                _ => {}
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_do_not_depend_on_the_pieces() {
        let objects = [r#" {"a":"}\"{\\","b":[{}]}"#, "\r\n{}", r#"{"\\":"x]"}"#];
        let text = objects.concat();
        for size in 1..=text.len() {
            let mut splitter = Splitter::default();
            let mut found = vec![Vec::<u8>::new()];
            for mut piece in text.as_bytes().chunks(size) {
                while let Some(end) = splitter.find_end(piece).unwrap() {
                    found.last_mut().unwrap().extend(&piece[..end]);
                    found.push(Vec::new());
                    piece = &piece[end..];
                }
                found.last_mut().unwrap().extend(piece);
            }
            assert_eq!(found[..3], objects.map(str::as_bytes), "pieces of {size} bytes");
        }
    }
}

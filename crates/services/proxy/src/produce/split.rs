//! Finds the ends of JSON objects that arrive in pieces. It looks at each byte once, and leaves the syntax to the parser.

use vltava_http::MAX_JSON_DEPTH;

use crate::error::{Code, Result};

#[derive(Default)]
pub(super) struct Splitter {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    pub(super) fn is_between_objects(&self) -> bool {
        self.depth == 0
    }

    /// Consumes bytes up to the end of an object, and returns their number. `None` if the object continues.
    pub(super) fn find_end(&mut self, bytes: &[u8]) -> Result<Option<usize>> {
        let mut position = 0;
        while let Some(byte) = bytes.get(position) {
            position += 1;
            match byte {
                _ if std::mem::take(&mut self.is_escaped) => {}
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' if self.is_in_string => self.is_in_string = false,
                _ if self.is_in_string => {
                    let rest = &bytes[position..];
                    position += memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                }
                b'{' | b'[' if self.depth == MAX_JSON_DEPTH => {
                    let text = format_args!("the JSON nests deeper than the limit of {MAX_JSON_DEPTH}");
                    return Err(Code::BadRequest.with(text));
                }
                b'{' => self.depth += 1,
                _ if byte.is_ascii_whitespace() => {}
                _ if self.depth == 0 => return Err(Code::BadRequest.with("invalid JSON: expected an object")),
                b'[' => self.depth += 1,
                b'"' => self.is_in_string = true,
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(position));
                    }
                }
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

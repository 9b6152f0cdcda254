//! Compares the scanner and the functions of `nesting.rs` with `serde_json`, on generated text.

use serde_json::{Value, json};

use super::*;

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn text(&mut self) -> String {
        const PIECES: [&str; 10] = ["a", " ", "\"", "\\", "]}", "[{,", "\n", "\u{1}", "é😀", "eight bytes"];
        (0..self.below(5)).map(|_| PIECES[self.below(PIECES.len())]).collect()
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 4 } else { 8 }) {
            0 => Value::String(self.text()),
            1 => Value::from(self.below(1000)),
            2 => Value::Null,
            3 => Value::from(-0.5),
            4 | 5 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => Value::Object((0..self.below(4)).map(|_| (self.text(), self.value(depth - 1))).collect()),
        }
    }
}

#[test]
fn scanner_accepts_the_same_text_as_serde_json() {
    const EDITS: [&str; 14] =
        ["", " ", "\"", "\\", ",", ":", "]", "{", "0", "-", ".", "\t", "\\ud83d", "\\ud83d\\ude00"];
    for seed in 0..5_000 {
        let mut random = Random(seed);
        let mut text = random.value(3).to_string();
        let start = text.floor_char_boundary(random.below(text.len()));
        let end = text.floor_char_boundary(start + random.below(2));
        text.replace_range(start..end, EDITS[random.below(EDITS.len())]);

        let expected = serde_json::from_str::<Value>(&text);
        let mut scanner = Scanner::new(&text, Syntax::Strict, MAX_DEPTH);
        assert_eq!(scanner.skip().and_then(|_| scanner.finish()).is_ok(), expected.is_ok(), "{text}");
        if let Ok(Value::String(content)) = expected {
            assert_eq!(Scanner::new(&text, Syntax::Strict, 0).string().unwrap(), content, "{text}");
        }
    }
}

#[test]
fn nesting_finds_the_end_of_a_value_in_any_pieces() {
    for seed in 0..500 {
        let mut random = Random(seed);
        let value = json!([random.value(3), random.text()]);
        let text = format!("{value:#}");
        assert_eq!(value_length(format!("{text},\"]").as_bytes()), Some(text.len()), "{text}");
        assert_eq!(value_length(&text.as_bytes()[..random.below(text.len())]), None, "{text}");

        let mut compacted = String::new();
        compact(&text, |piece| compacted.push_str(piece));
        assert_eq!(compacted, value.to_string());

        let mut by_byte = Nesting::default();
        let mut skipping = Nesting::default();
        for piece in text.as_bytes().chunks(1 + random.below(9)) {
            assert_eq!(format!("{skipping:?}"), format!("{by_byte:?}"), "{text}");
            for &byte in piece {
                by_byte.advance(byte);
            }
            let mut at = skipping.skip_string(piece);
            while at < piece.len() {
                skipping.advance(piece[at]);
                at += 1 + skipping.skip_string(&piece[at + 1..]);
            }
        }
        assert_eq!((skipping.depth(), skipping.is_in_string()), (0, false), "{text}");
    }
}

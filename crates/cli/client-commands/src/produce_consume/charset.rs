//! `produce --encoding`: files in a code page with one byte for each character.

use std::io::{self, BufRead, Read};
use std::sync::LazyLock;

/// The names of each code page, and the characters of its bytes from 0x80 on. `~` and the end of the text stand for the
/// characters of Latin-1.
#[rustfmt::skip]
const CODE_PAGES: [([&str; 2], &str); 8] = [
    (["windows-1252", "cp1252"], "€~‚ƒ„…†‡ˆ‰Š‹Œ~Ž~~‘’“”•–—˜™š›œ~žŸ"),
    (["windows-1250", "cp1250"], "€~‚~„…†‡~‰Š‹ŚŤŽŹ~‘’“”•–—~™š›śťžź~ˇ˘Ł~Ą~~~~Ş~~~~Ż~~˛ł~~~~~ąş~Ľ˝ľż\
     Ŕ~~Ă~ĹĆ~Č~Ę~Ě~~ĎĐŃŇ~~Ő~~ŘŮ~Ű~~Ţ~ŕ~~ă~ĺć~č~ę~ě~~ďđńň~~ő~~řů~ű~~ţ˙"),
    (["windows-1251", "cp1251"], "ЂЃ‚ѓ„…†‡€‰Љ‹ЊЌЋЏђ‘’“”•–—~™љ›њќћџ~ЎўЈ~Ґ~~Ё~Є~~~~Ї~~Ііґ~~~ё№є~јЅѕї\
     АБВГДЕЖЗИЙКЛМНОПРСТУФХЦЧШЩЪЫЬЭЮЯабвгдежзийклмнопрстуфхцчшщъыьэюя"),
    (["iso-8859-1", "latin1"], ""),
    (["iso-8859-2", "latin2"], "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~Ą˘Ł~ĽŚ~~ŠŞŤŹ~ŽŻ~ą˛ł~ľśˇ~šşťź˝žż\
     Ŕ~~Ă~ĹĆ~Č~Ę~Ě~~ĎĐŃŇ~~Ő~~ŘŮ~Ű~~Ţ~ŕ~~ă~ĺć~č~ę~ě~~ďđńň~~ő~~řů~ű~~ţ˙"),
    (["iso-8859-15", "latin9"], "~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~~€~Š~š~~~~~~~~~~~Ž~~~ž~~~ŒœŸ"),
    (["macintosh", "macroman"], "ÄÅÇÉÑÖÜáàâäãåçéèêëíìîïñóòôöõúùûü†°~~§•¶ß®~™´¨≠ÆØ∞~≤≥¥~∂∑∏π∫ªºΩæø\
     ¿¡¬√ƒ≈∆«»…\u{a0}ÀÃÕŒœ–—“”‘’÷◊ÿŸ⁄€‹›ﬁﬂ‡·‚„‰ÂÊÁËÈÍÎÏÌÓÔ\u{f8ff}ÒÚÛÙıˆ˜¯˘˙˚¸˝˛ˇ"),
    (["ibm850", "cp850"], "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒáíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
     └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}"),
];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Charset {
    /// UTF-8, or else Windows-1252 with a warning.
    #[default]
    Unknown,
    Utf8,
    CodePage(&'static str),
}

impl Charset {
    pub(super) fn parse(name: &str) -> Result<Charset, String> {
        let is_meant = |known: &str| known.replace('-', "") == name.to_lowercase().replace(['-', '_'], "");
        if is_meant("utf-8") {
            return Ok(Charset::Utf8);
        }
        let page = CODE_PAGES.iter().find(|(names, _)| names.iter().any(|name| is_meant(name)));
        page.map(|(_, characters)| Charset::CodePage(characters)).ok_or_else(|| {
            let names = CODE_PAGES.map(|(names, _)| names[0]).join(", ");
            format!("expected utf-8, {names}; UTF-16 needs no flag, and `iconv -t UTF-8` converts other encodings")
        })
    }

    /// The input in UTF-8.
    pub(super) fn converted<'a>(self, input: Box<dyn BufRead + 'a>) -> Box<dyn BufRead + 'a> {
        let Charset::CodePage(characters) = self else { return input };
        Box::new(io::BufReader::new(Converted { input, table: table(characters), unread: io::Cursor::default() }))
    }

    /// Decodes a line of the input that `converted` has returned, so a named code page is UTF-8 already. Other bytes
    /// are read as Windows-1252, with a call of `warn`, but only if the user has named no encoding.
    pub(super) fn text(self, bytes: Vec<u8>, warn: &dyn Fn(&str)) -> Result<String, &'static str> {
        String::from_utf8(bytes).or_else(|error| {
            static WINDOWS_1252: LazyLock<[char; 256]> = LazyLock::new(|| table(CODE_PAGES[0].1));
            let text = decode(&WINDOWS_1252, error.as_bytes());
            // Windows-1252 leaves five bytes undefined, which decode to control characters. Text with one of them has
            // another encoding.
            if self != Charset::Unknown || text.contains(|letter| ('\u{80}'..='\u{9f}').contains(&letter)) {
                return Err("the text is not UTF-8; save it as UTF-8, or name its encoding with --encoding");
            }
            warn("the text is not UTF-8; it is read as Windows-1252, which extends Latin-1. --encoding names another");
            Ok(text)
        })
    }
}

/// The character of each byte: that of Latin-1, unless `characters` from `CODE_PAGES` names another.
fn table(characters: &str) -> [char; 256] {
    let mut table = std::array::from_fn(|byte| char::from(byte as u8));
    for (entry, character) in table[0x80..].iter_mut().zip(characters.chars()).filter(|(_, letter)| *letter != '~') {
        *entry = character;
    }
    table
}

fn decode(table: &[char; 256], bytes: &[u8]) -> String {
    bytes.iter().map(|byte| table[usize::from(*byte)]).collect()
}

/// A reader that converts a code page to UTF-8.
struct Converted<'a> {
    input: Box<dyn BufRead + 'a>,
    table: [char; 256],
    /// The converted text that has not been read yet.
    unread: io::Cursor<String>,
}

impl Read for Converted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.fill_buf()?.is_empty() {
            let bytes = self.input.fill_buf()?;
            let length = bytes.len();
            self.unread = io::Cursor::new(decode(&self.table, bytes));
            self.input.consume(length);
        }
        self.unread.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_code_page_is_converted_and_an_unknown_one_is_windows_1252() {
        for (name, bytes, expected) in [
            ("CP1250", &b"Plze\xf2 \x9e"[..], "Plzeň ž"),
            ("latin-2", b"Plze\xf2 \xbe", "Plzeň ž"),
            ("windows-1251", b"\xff", "я"),
            ("latin1", b"\xc3\xa9", "Ã©"),
        ] {
            let input = Charset::parse(name).unwrap().converted(Box::new(bytes));
            assert_eq!(io::read_to_string(input).unwrap(), expected);
        }
        let text = |charset: Charset, bytes: &[u8]| charset.text(bytes.to_vec(), &|_| {});
        assert_eq!(text(Charset::Unknown, b"Chef\x92s caf\xe9, 5 \x80").as_deref(), Ok("Chef’s café, 5 €"));
        assert!(text(Charset::Unknown, b"\x9d").is_err() && text(Charset::Utf8, b"\xe9").is_err());
    }
}

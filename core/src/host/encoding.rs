//! Decodes text as users save it: in UTF-8 with or without a byte order mark, or in UTF-16 with one, which Windows PowerShell
//! writes. LF, CRLF and CR each end a line. Other bytes are errors, which never show the text, because it can be a secret.
//! Payloads and the files of jobs are never decoded.

use crate::text::with_line_feeds;
use encoding_rs::{Decoder, DecoderResult, UTF_8};
use std::io::{self, BufRead, Cursor, Read};

/// The character with which some programs begin a file.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// The largest number of bytes that are decoded at once.
const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// Removes the byte order marks at the start of UTF-8 that is otherwise passed on as it is.
pub fn without_mark(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_prefix(BYTE_ORDER_MARK.as_bytes()) {
        bytes = rest;
    }
    bytes
}

/// Returns a whole text, without its mark and with line feeds as its line ends.
///
/// # Errors
/// The text has another encoding, or contains a NUL. The error names the line.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let mut text = String::new();
    if let Err(error) = Text::new(bytes).read_to_string(&mut text) {
        let line = text.matches('\n').count() + 1;
        let message = format!("line {line}: {error}");
        return Err(io::Error::new(error.kind(), message));
    }
    Ok(text)
}

/// The lines of a stream, without their ends. Each is returned as soon as it has arrived. An error is the last item.
pub struct Lines<R> {
    /// `None` after an error.
    text: Option<Text<R>>,
    bytes_max: u64,
}

impl<R: BufRead> Lines<R> {
    /// A line of more than `bytes_max` bytes in UTF-8, including its line feed, is an error.
    pub fn new(reader: R, bytes_max: u64) -> Self {
        Self {
            text: Some(Text::new(reader)),
            bytes_max,
        }
    }

    fn line(&mut self) -> io::Result<Option<String>> {
        let Some(text) = &mut self.text else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let mut limited = text.take(self.bytes_max + 1);
        if limited.read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        if bytes.len() as u64 > self.bytes_max {
            let problem = format!("the line is longer than {} bytes", self.bytes_max);
            return Err(io::Error::other(problem));
        }
        // Concatenated files can contain several marks.
        let line = without_mark(bytes.strip_suffix(b"\n").unwrap_or(&bytes));
        let line = str::from_utf8(line).map_err(io::Error::other)?;
        Ok(Some(line.to_owned()))
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.line().inspect_err(|_| self.text = None).transpose()
    }
}

/// Reads a text as UTF-8 with line feeds. It returns all that precedes an invalid byte, and then the error.
///
/// The reader of `encoding_rs_io` does not fit: it replaces invalid UTF-16, and waits for three bytes before it returns any.
struct Text<R> {
    reader: R,
    decoder: Decoder,
    decoded: Cursor<String>,
    /// Whether the last character was a carriage return, to which a line feed in the next chunk belongs.
    is_after_return: bool,
    /// What follows `decoded`, if it is not more text.
    end: Option<Result<(), String>>,
}

impl<R: BufRead> Text<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            // A byte order mark makes this decoder change its encoding.
            decoder: UTF_8.new_decoder(),
            decoded: Cursor::default(),
            is_after_return: false,
            end: None,
        }
    }

    /// Replaces `decoded` with the bytes that have arrived. Waits only if there are none.
    fn decode_chunk(&mut self) -> io::Result<()> {
        let bytes = self.reader.fill_buf()?;
        let bytes = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        let is_last = bytes.is_empty();
        let decoder = &mut self.decoder;
        let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let mut chunk = String::with_capacity(capacity.expect("a chunk is too small to overflow"));
        let (result, used) =
            decoder.decode_to_string_without_replacement(bytes, &mut chunk, is_last);
        self.reader.consume(used);

        if let Some(nul) = chunk.find('\0') {
            chunk.truncate(nul);
            let problem = "the text contains a NUL, as UTF-32 and UTF-16 without a byte order mark do; \
                           save it as UTF-8 without NULs";
            self.end = Some(Err(problem.to_owned()));
        } else if let DecoderResult::Malformed(..) = result {
            let encoding = decoder.encoding().name();
            let problem = format!("the text is not valid {encoding}; save it as UTF-8");
            self.end = Some(Err(problem));
        } else if is_last {
            self.end = Some(Ok(()));
        }

        let starts_within_line_end = self.is_after_return && chunk.starts_with('\n');
        if !chunk.is_empty() {
            self.is_after_return = chunk.ends_with('\r');
        }
        let rest = &chunk[usize::from(starts_within_line_end)..];
        self.decoded = Cursor::new(with_line_feeds(rest));
        Ok(())
    }
}

impl<R: BufRead> BufRead for Text<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.decoded.fill_buf()?.is_empty() {
            match &self.end {
                None => self.decode_chunk()?,
                Some(Ok(())) => break,
                Some(Err(problem)) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, problem.clone()));
                }
            }
        }
        self.decoded.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.decoded.consume(bytes);
    }
}

impl<R: BufRead> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fill_buf()?;
        self.decoded.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::BufReader;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    /// Returns a text in each encoding, and with each line end.
    fn forms(text: &str) -> Vec<Vec<u8>> {
        let mut forms = Vec::new();
        for end in ["\n", "\r\n", "\r"] {
            let plain = text.replace('\n', end);
            let marked = format!("{BYTE_ORDER_MARK}{plain}");
            forms.push(utf16(&marked, u16::to_le_bytes));
            forms.push(utf16(&marked, u16::to_be_bytes));
            forms.extend([marked.into_bytes(), plain.into_bytes()]);
        }
        forms
    }

    /// Returns the lines of a stream that arrives in pieces of this size.
    fn lines(bytes: &[u8], piece_bytes: usize) -> Lines<impl BufRead> {
        Lines::new(BufReader::with_capacity(piece_bytes, bytes), 16)
    }

    #[test]
    fn each_form_of_a_text_has_the_same_content_however_it_is_divided() {
        // One byte of U+010A is that of a line feed. The last text is longer than the limit of a line.
        for text in [
            "",
            "1\n2\n",
            "one\n\nsüß \u{10a}\n🎬\u{fffd}\nthe last line",
        ] {
            let expected: Vec<&str> = text.lines().collect();
            for form in forms(text) {
                assert_eq!(decode(&form).unwrap(), text, "{form:?}");
                for piece_bytes in [1, 2, 3, 5, 99] {
                    let lines: Vec<_> = lines(&form, piece_bytes).map(Result::unwrap).collect();
                    assert_eq!(lines, expected, "{form:?} in pieces of {piece_bytes}");
                }
            }
        }
    }

    #[test]
    fn a_text_can_be_longer_than_a_chunk() {
        let text = "süß\n".repeat(CHUNK_BYTES_MAX / 2);
        for form in forms(&text) {
            assert!(decode(&form).unwrap() == text);
        }
    }

    #[test]
    fn concatenated_files_can_have_their_own_line_ends_and_marks() {
        let text = "a\rb\n\u{feff}c\r\nd\r";
        let lines: Vec<_> = lines(text.as_bytes(), 99).map(Result::unwrap).collect();
        assert_eq!(lines, ["a", "b", "c", "d"]);
    }

    #[test]
    fn a_line_is_returned_before_the_next_one_arrives() {
        struct Silent;
        impl Read for Silent {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("this read would block");
            }
        }
        for start in forms("1\n") {
            let reader = BufReader::new(start.as_slice().chain(Silent));
            assert_eq!(Lines::new(reader, 16).next().unwrap().unwrap(), "1");
        }
    }

    #[test]
    fn an_endless_line_is_the_last_item() {
        let mut lines = Lines::new(BufReader::new(io::repeat(b'x')), 16);
        let error = lines.next().unwrap().unwrap_err();
        assert_eq!(error.to_string(), "the line is longer than 16 bytes");
        assert!(lines.next().is_none());
    }

    #[test]
    fn an_error_names_the_cause_and_the_line_but_not_the_text() {
        for (bytes, line, cause) in [
            (&b"a\r\nb\rsecret\xfc\nc"[..], 3, "not valid UTF-8"),
            (b"a\nsecret\xc3", 2, "not valid UTF-8"),
            (b"\xef\xbb\xbfsecret\xfc", 1, "not valid UTF-8"),
            (b"\xef\xbb", 1, "not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", 2, "not valid UTF-16LE"),
            (b"\xff\xfe\x3c\xd8a\0", 1, "not valid UTF-16LE"),
            (b"\xfe\xff\0a\xd8\x3c", 1, "not valid UTF-16BE"),
            (b"\xff\xfe\0\0a\0\0\0", 1, "UTF-32"),
            (b"\0\0\xfe\xff\0\0\0a", 1, "UTF-32"),
            (b"a\0\n\0", 1, "UTF-16 without a byte order mark"),
            (b"\0a\0\n", 1, "UTF-16 without a byte order mark"),
            (b"a\nsecret\0\nb", 2, "NUL"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line {line}: ")), "{error}");
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains("secret"), "{error}");
            for piece_bytes in [1, 99] {
                let mut items: Vec<_> = lines(bytes, piece_bytes).collect();
                assert_eq!(items.len(), line, "{bytes:?}");
                let error = items.pop().unwrap().unwrap_err().to_string();
                assert!(error.contains(cause), "{error}");
            }
        }
    }
}

//! Payloads and results in JSON, of any size.
//!
//! A value that is too large for the replicated state is empty there, and its JSON is one of the files of its job or item. Readers
//! receive that file as the value, and not among the files.

use bytes::Bytes;
use quorate_core::encoding::BYTE_ORDER_MARK;
use quorate_work_queue::files::Blob;
use quorate_work_queue::internal::is_value_or_command_result;
use serde::de::IgnoredAny;
use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom, Write};
use std::os::unix::fs::FileExt as _;

/// Number of bytes of a file that are in memory at a time.
const CHUNK_BYTES: u64 = 256 << 10;

/// Returns the file that contains a value, if it is a large one.
pub fn value_file<'a>(value: &[u8], files: &'a [Blob]) -> Option<&'a Blob> {
    position(value, files).map(|index| &files[index])
}

/// Like [`value_file`], but also removes it from the files.
pub fn take_value_file(value: &[u8], files: &mut Vec<Blob>) -> Option<Blob> {
    position(value, files).map(|index| files.remove(index))
}

fn position(value: &[u8], files: &[Blob]) -> Option<usize> {
    if !value.is_empty() {
        return None;
    }
    files.iter().rposition(is_value_or_command_result)
}

/// A local file that contains one JSON value.
#[derive(Debug)]
pub struct JsonFile {
    file: File,
    /// The offset after the byte order mark with which some programs begin a file.
    start: u64,
    end: u64,
}

impl JsonFile {
    /// Reads a file without keeping it in memory. Fails with [`io::ErrorKind::InvalidData`] if it is not JSON.
    pub(crate) fn check(mut file: File) -> io::Result<Self> {
        let mut mark = [0; BYTE_ORDER_MARK.len()];
        let has_mark =
            file.read_exact_at(&mut mark, 0).is_ok() && mark == BYTE_ORDER_MARK.as_bytes();
        let start = if has_mark { mark.len() as u64 } else { 0 };
        let end = file.metadata()?.len().max(start);
        file.seek(SeekFrom::Start(start))?;
        match serde_json::from_reader(BufReader::new((&file).take(end - start))) {
            Ok(IgnoredAny) => Ok(Self { file, start, end }),
            Err(error) if error.is_io() => Err(error.into()),
            Err(error) => Err(io::Error::new(io::ErrorKind::InvalidData, error)),
        }
    }

    /// Returns the size in bytes, with the white space.
    pub(crate) fn size(&self) -> u64 {
        self.end - self.start
    }

    /// Returns the value in parts, without the white space between its tokens.
    pub fn chunks(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let mut minifier = Minifier::default();
        let offsets = (self.start..self.end).step_by(CHUNK_BYTES as usize);
        offsets.map(move |offset| {
            let mut chunk = vec![0; (self.end - offset).min(CHUNK_BYTES) as usize];
            self.file.read_exact_at(&mut chunk, offset)?;
            chunk.retain(|byte| minifier.keeps(*byte));
            Ok(chunk)
        })
    }

    /// Writes the [`chunks`](Self::chunks).
    pub fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        self.chunks().try_for_each(|chunk| out.write_all(&chunk?))
    }
}

/// Removes the white space between the tokens of a JSON text. The text then fits on one line of a manifest, and REST
/// can return it byte for byte.
pub fn minified(json: &[u8]) -> Bytes {
    let mut minifier = Minifier::default();
    let bytes = json.iter().copied();
    bytes.filter(|byte| minifier.keeps(*byte)).collect()
}

#[derive(Default)]
struct Minifier {
    is_in_string: bool,
    is_escaped: bool,
}

impl Minifier {
    /// Takes the next byte of a JSON text, and returns whether it belongs to a token.
    fn keeps(&mut self, byte: u8) -> bool {
        if self.is_in_string {
            self.is_in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            return true;
        }
        self.is_in_string = byte == b'"';
        !byte.is_ascii_whitespace()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> io::Result<JsonFile> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        JsonFile::check(file)
    }

    #[test]
    fn spaces_go_between_tokens_and_stay_within_strings() {
        let json = b" { \"a b\" :\n\t[1, \"\\\" \\\\\" , 2] }\n";
        assert_eq!(&minified(json)[..], b"{\"a b\":[1,\"\\\" \\\\\",2]}");
    }

    #[test]
    fn a_string_keeps_its_spaces_across_chunks() {
        let text = "\\\" ".repeat(CHUNK_BYTES as usize);
        let json = check(&format!("\u{feff}[ \"{text}\" ]\n")).unwrap();
        let mut written = Vec::new();
        json.write_to(&mut written).unwrap();
        assert!(written == format!("[\"{text}\"]").as_bytes());
    }

    /// Without their white space, the lines `1` and `2` would be the number 12.
    #[test]
    fn only_exactly_one_value_is_json() {
        for text in ["", "1\n2\n", "[1,", "\u{feff}"] {
            assert_eq!(check(text).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}

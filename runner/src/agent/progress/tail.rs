//! Follows a file to which a command appends lines, or which it overwrites.

use super::parse::Parser;
use crate::agent::workdir::PROGRESS;
use quorate_work_queue::internal::Dir;
use quorate_work_queue::machine::Progress;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt as _;

/// Maximum number of bytes to read at a time. If the file grew by more, only its end is read.
const READ_BYTES_MAX: u64 = 256 * 1024;

/// Follows the progress file in the directory of an attempt.
#[derive(Debug)]
pub(crate) struct Tail {
    dir: Dir,
    /// The end of the last complete line that was read.
    offset: u64,
    /// The last complete line that was read. If the file now contains something else in its place, it was overwritten.
    last_line: Vec<u8>,
    parser: Parser,
}

impl Tail {
    pub(crate) fn new(dir: &Dir, parser: Parser) -> Self {
        Self {
            dir: dir.clone(),
            offset: 0,
            last_line: Vec::new(),
            parser,
        }
    }

    /// Reads new lines and returns the last progress in them. Blocks while it reads the file.
    pub(crate) fn poll(&mut self) -> io::Result<Option<Progress>> {
        let mut file = match self.dir.open_file(PROGRESS) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let size = file.metadata()?.len();
        let mut found = vec![0; self.last_line.len()];
        let start = self.offset - found.len() as u64;
        if size < self.offset
            || file.read_exact_at(&mut found, start).is_err()
            || found != self.last_line
        {
            self.offset = 0;
            self.last_line.clear();
        }
        if size - self.offset > READ_BYTES_MAX {
            self.offset = size - READ_BYTES_MAX;
            self.last_line.clear();
        }
        file.seek(SeekFrom::Start(self.offset))?;
        let mut reader = BufReader::new(file.take(READ_BYTES_MAX));
        let (mut last, mut line) = (None, Vec::new());
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            self.offset += line.len() as u64;
            last = self.parser.line(&String::from_utf8_lossy(&line)).or(last);
            self.last_line = std::mem::take(&mut line);
        }
        Ok(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn reads_complete_appended_lines_and_starts_over_when_the_file_is_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("progress");
        let mut tail = Tail::new(&Dir::open(dir.path()).unwrap(), Parser::default());
        assert_eq!(tail.poll().unwrap(), None, "no file yet");
        let mut file = std::fs::File::create(&path).unwrap();
        write!(file, "1/9\n2/9\n3/").unwrap();
        let done = |tail: &mut Tail| tail.poll().unwrap().map(|progress| progress.done);
        assert_eq!(done(&mut tail), Some(2.0));
        assert_eq!(done(&mut tail), None, "a line without an end is no line");
        writeln!(file, "9").unwrap();
        assert_eq!(done(&mut tail), Some(3.0));
        std::fs::write(&path, "4/9\n").unwrap();
        assert_eq!(done(&mut tail), Some(4.0));
        for (line, expected) in [("5/10\n", 5.0), ("9/10\n", 9.0), ("10/10\n", 10.0)] {
            std::fs::write(&path, line).unwrap();
            assert_eq!(done(&mut tail), Some(expected), "overwritten");
            assert_eq!(done(&mut tail), None, "unchanged");
        }
        std::fs::write(&path, "").unwrap();
        assert_eq!(done(&mut tail), None);
        let mut long = "x".repeat(400_000);
        long.push_str("\n5/9\n");
        std::fs::write(&path, long).unwrap();
        assert_eq!(done(&mut tail), Some(5.0), "the end of what is too much");
    }
}

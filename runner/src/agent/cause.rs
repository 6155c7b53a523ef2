//! Finds the line that states why a command or an endpoint has failed. It becomes a part of the error, by which lists show jobs
//! and operators group and select them.

use quorate_core::text::on_one_line;
use serde_json::Value;

/// The limit on the length of a cause. With four bytes for each character, the error still fits into `ERROR_BYTES_MAX`.
const CHARS_MAX: usize = 400;

/// The beginnings of the lines that runtimes and libraries print after each error.
const TRAILERS: [&str; 8] = [
    "Node.js v",
    "note: run with `RUST_BACKTRACE",
    "note: Some details are omitted",
    "exit status ",
    "For more information",
    "For further information",
    "(Background on this error at",
    "Try '",
];

/// The limit on the unindented lines that continue the message of a Python exception. More lines are later output of the command.
const MESSAGE_LINES_MAX: usize = 20;

/// The words with which a line of a log begins.
const LOG_LEVELS: [&str; 7] = [
    "debug", "info", "warn", "warning", "error", "fatal", "critical",
];

/// The members in which JSON responses state an error, from the general to the specific.
const ERROR_MEMBERS: [&str; 4] = ["error", "title", "message", "detail"];

/// Returns an error followed by its cause, if there is one.
pub(super) fn with_cause(error: String, cause: Option<String>) -> String {
    match cause {
        Some(cause) => format!("{error}: {}", shortened(&cause)),
        None => error,
    }
}

/// Returns the last line of the standard error of a command, apart from stack traces, progress bars and trailers.
pub(super) fn of_stderr(stderr: &str) -> Option<String> {
    let text = without_escapes(stderr);
    let mut lines: Vec<&str> = text.split_inclusive('\n').map(visible_part).collect();
    lines.retain(|line| has_words(line) && !is_trailer(line));
    let last_visible = || text.rsplit(['\n', '\r']).find(|line| has_words(line));
    let line = go_panic(&lines)
        .or_else(|| python_exception(&lines))
        .map(str::to_owned)
        .or_else(|| before_stack_trace(&lines))
        .or_else(|| last_visible().map(str::to_owned))?;
    Some(on_one_line(&line).trim().to_owned())
}

/// Returns the lines of an output as a terminal would leave them, without colors and other control characters.
pub fn visible_lines(output: &str) -> Vec<String> {
    let text = without_escapes(output);
    let lines = text.split_inclusive('\n').map(visible_part);
    lines.map(on_one_line).collect()
}

/// Returns the message in the body of an error response. `is_cut` says that `body` is only its beginning.
pub(super) fn of_response(body: &str, is_cut: bool) -> Option<String> {
    let body = body.trim();
    let message = match serde_json::from_str::<Value>(body) {
        Ok(json) => json_message(&json).unwrap_or_else(|| json.to_string()),
        Err(_) if body.starts_with('<') => html_message(body)?,
        Err(_) if is_cut => body.lines().next()?.to_owned(),
        Err(_) => body.to_owned(),
    };
    of_stderr(&message)
}

fn json_message(json: &Value) -> Option<String> {
    if let Value::String(text) = json {
        return Some(text.clone());
    }
    let members = ERROR_MEMBERS.iter().filter_map(|name| json.get(name));
    let mut parts: Vec<String> = members.filter_map(json_message).collect();
    parts.retain(|part| has_words(part));
    parts.dedup();
    (!parts.is_empty()).then(|| parts.join(": "))
}

/// Returns the title of a page. Express has the same title for all errors, and the message in a `pre` element.
fn html_message(page: &str) -> Option<String> {
    let text_after = |tag: &str| page.split_once(tag)?.1.split('<').next();
    let text = match text_after("<title>") {
        None | Some("Error") => text_after("<pre>")?,
        Some(title) => title,
    };
    Some(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Returns what remains of a line on a terminal, where a carriage return lets the next text replace the previous one.
fn visible_part(line: &str) -> &str {
    let ended = line.strip_suffix('\n');
    let line = ended.map_or(line, |line| line.trim_end_matches('\r'));
    match line.rsplit_once('\r') {
        // A progress bar that the end of the command has interrupted.
        Some((_, last)) if ended.is_none() && last.contains('%') => "",
        Some((_, last)) => last,
        None => line,
    }
}

fn has_words(line: &str) -> bool {
    line.contains(char::is_alphanumeric)
}

fn is_trailer(line: &str) -> bool {
    let line = line.trim_start();
    TRAILERS.iter().any(|trailer| line.starts_with(trailer))
}

/// Returns the message of a panic of Go, whose stack trace is not indented.
fn go_panic<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let is_panic = |line: &&str| line.starts_with("panic: ") || line.starts_with("fatal error: ");
    let panic = &lines[lines.iter().rposition(is_panic)?..];
    let has_trace = panic.iter().any(|line| line.starts_with("goroutine "));
    has_trace.then_some(panic[0])
}

/// Returns the first line of the exception with which the lines end. It follows the last frame. The heading of the traceback is not
/// required, because the stored output lacks the beginning of a long one.
fn python_exception<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let is_frame = |line: &&str| line.starts_with("  File \"") && line.contains("\", line ");
    let is_unindented = |line: &&str| !line.starts_with([' ', '\t']);
    let traceback = &lines[lines.iter().rposition(is_frame)?..];
    let exception = traceback.iter().position(is_unindented)?;
    let (exception, rest) = traceback[exception..].split_first()?;
    let class = exception.split(':').next()?.trim_end();
    let is_at_end = rest.iter().copied().filter(is_unindented).count() <= MESSAGE_LINES_MAX
        && !rest.iter().copied().any(is_later_output);
    (is_at_end && !class.contains(' ')).then_some(*exception)
}

/// Whether a line begins with a date, a time or a log level, or belongs to another stack trace.
fn is_later_output(line: &str) -> bool {
    let start = line.trim_start_matches('[');
    let word = start.split([' ', ':', ']']).next().unwrap_or_default();
    let after_digits = start.trim_start_matches(|next: char| next.is_ascii_digit());
    (after_digits.len() < start.len() && after_digits.starts_with(['-', '/', ':']))
        || LOG_LEVELS
            .iter()
            .any(|level| level.eq_ignore_ascii_case(word))
        || line.contains("Traceback (most recent call last):")
        || (line.starts_with([' ', '\t']) && line.trim_start().starts_with("at "))
}

/// Returns the innermost `cause` among the details of an error of Node.js.
fn node_cause<'a>(details: &[&'a str]) -> Option<&'a str> {
    let causes = details.iter().filter_map(|line| {
        let line = line.trim_start();
        line.strip_prefix("[cause]:")
            .or(line.strip_prefix("cause:"))
    });
    causes
        .map(|cause| cause.trim().trim_end_matches([' ', '{', ',', ':']))
        .rfind(|cause| has_words(cause) && !matches!(*cause, "undefined" | "null"))
}

/// Returns the last line, or the one before the stack trace with which the lines end.
fn before_stack_trace(lines: &[&str]) -> Option<String> {
    let last_of = |lines: &[&str]| lines.last().copied().map(str::to_owned);
    let is_detail = |line: &&str| line.starts_with([' ', '\t', '#']);
    let is_frame = |line: &&str| {
        let line = line.trim_start();
        line.starts_with("at ") || line.starts_with("from ")
    };
    let Some(head) = lines.iter().rposition(|line| !is_detail(line)) else {
        return last_of(lines);
    };
    let heading = lines[head].trim_end().to_ascii_lowercase();
    if matches!(heading.as_str(), "stack backtrace:" | "stack trace:") {
        return last_of(&lines[..head]);
    }
    let details = &lines[head + 1..];
    if !details.iter().any(is_frame) {
        return last_of(lines);
    }
    let mut error = lines[head].trim_end().to_owned();
    error.extend(node_cause(details).map(|cause| format!(": {cause}")));
    Some(error)
}

/// Removes the escape sequences of ECMA-48, such as colors and links.
fn without_escapes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(next) = chars.next() {
        if next != '\x1b' {
            plain.push(next);
            continue;
        }
        // No sequence continues in the next line, so an incomplete one hides no later text.
        match chars.next_if(|kind| *kind != '\n') {
            Some('[') => {
                while chars.next_if(|code| (' '..='?').contains(code)).is_some() {}
                chars.next_if(|code| ('@'..='~').contains(code));
            }
            Some(']') => {
                let is_content = |code: &char| !matches!(code, '\x07' | '\x1b' | '\n');
                while chars.next_if(is_content).is_some() {}
                chars.next_if_eq(&'\x07');
            }
            Some('(' | ')') => {
                chars.next_if(char::is_ascii_alphanumeric);
            }
            _ => {}
        }
    }
    plain
}

/// Removes the middle of a long line. Its beginning names the kind of the error, and its end often the root cause.
fn shortened(line: &str) -> String {
    let length = line.chars().count();
    if length <= CHARS_MAX {
        return line.to_owned();
    }
    let beginning = line.chars().take(CHARS_MAX / 2 - 1);
    let end = line.chars().skip(length - CHARS_MAX / 2);
    beginning.chain(['…']).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_work_queue::machine::limits;

    #[test]
    fn the_cause_is_found_in_the_output_of_common_runtimes() {
        for (stderr, cause) in [
            ("", None),
            (" \n\n\x1b[0m\n", None),
            ("warning: slow\n  no route\r\n\n", Some("no route")),
            (
                "Traceback (most recent call last):\n  File \"a.py\", line 1\n    from a import b\nKeyError: 'vat_id'\n",
                Some("KeyError: 'vat_id'"),
            ),
            (
                "a.js:1\n^\n\nError: refused\n    at f (a.js:1:7) {\n  code: 'ECONNREFUSED'\n}\n\nNode.js v20.1.0\n",
                Some("Error: refused"),
            ),
            (
                "thread 'main' panicked at a.rs:2:5:\nno key\nnote: run with `RUST_BACKTRACE=1` environment variable\n",
                Some("no key"),
            ),
            (
                "no key\nstack backtrace:\n   0: main\n        at a.rs:2:5\nnote: Some details are omitted, run with\n",
                Some("no key"),
            ),
            ("Error: a\n\nCaused by:\n    refused\n", Some("refused")),
            (
                "Exception: a\n\tat A.f(A.java:1)\nCaused by: IOException: b\n\tat A.g(A.java:2)\n\t... 1 more\n",
                Some("Caused by: IOException: b"),
            ),
            (
                "panic: nil map\n\ngoroutine 1 [running]:\nmain.main()\n\t/a.go:5 +0x1d\nexit status 2\n",
                Some("panic: nil map"),
            ),
            ("10%\r20%\r\x1b[Kdisk full\n", Some("disk full")),
            ("disk full\n10%\r20%\r", Some("disk full")),
            ("disk full\n\r10%\r20%", Some("disk full")),
            ("disk full\r", Some("disk full")),
            (
                "\x1b[1;31merror\x1b(B\x1b[m:\t\x1b]8;;http://a\x1b\\b\x1b]8;;\x07\u{202e}\0\n",
                Some("error: b"),
            ),
            ("\x1b]0;title\nrefused\n", Some("refused")),
        ] {
            assert_eq!(of_stderr(stderr).as_deref(), cause, "{stderr:?}");
        }
    }

    #[test]
    fn an_error_of_node_ends_with_its_innermost_cause() {
        for (details, cause) in [
            (
                "  [cause]: Error: refused\n      at g (net:1:1) {\n    errno: -111\n  }",
                ": Error: refused",
            ),
            (
                "  cause: Error: a\n      at g (net:1:1) {\n    [cause]: Error: b\n  }",
                ": Error: b",
            ),
            ("  cause: undefined,\n  code: 7", ""),
        ] {
            let stderr = format!(
                "TypeError: fetch failed\n    at f (a.js:1:7) {{\n{details}\n}}\n\nNode.js v20.1.0\n"
            );
            assert_eq!(
                of_stderr(&stderr),
                Some(format!("TypeError: fetch failed{cause}"))
            );
        }
    }

    #[test]
    fn only_later_output_replaces_an_exception_of_python() {
        let exception = "sqlalchemy.exc.IntegrityError: duplicate key";
        let many_lines = "next file\n".repeat(MESSAGE_LINES_MAX + 1);
        for (rest, cause) in [
            (
                "DETAIL:  Key exists.\n\n[SQL: INSERT INTO a\nVALUES (?)]\n[parameters: (7,)]\n",
                exception,
            ),
            ("vat_id\n  Field required\n", exception),
            ("2030-01-01 no route\n", "2030-01-01 no route"),
            ("ERROR:root:no route\n", "ERROR:root:no route"),
            ("Refused\n    at f (a.js:1:7)\n", "Refused"),
            (many_lines.as_str(), "next file"),
        ] {
            let stderr = format!(
                "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    g()\n{exception}\n{rest}"
            );
            assert_eq!(of_stderr(&stderr).as_deref(), Some(cause), "{rest}");
        }
    }

    #[test]
    fn the_cause_is_found_in_common_responses() {
        for (body, cause) in [
            ("", None),
            ("payments is down\n", Some("payments is down")),
            (r#"{"detail":"no vat_id","id":7}"#, Some("no vat_id")),
            (r#"{"error":{"message":"declined"}}"#, Some("declined")),
            (r#"{"error":"Bad","message":"no"}"#, Some("Bad: no")),
            ("{\n \"code\": 7\n}", Some(r#"{"code":7}"#)),
            ("<title>KeyError\n  at /a</title>", Some("KeyError at /a")),
            ("<title>Error</title><pre>Error: a<br>", Some("Error: a")),
            ("<html></html>", None),
        ] {
            assert_eq!(of_response(body, false).as_deref(), cause, "{body:?}");
        }
        assert_eq!(of_response("first\nsec", true).as_deref(), Some("first"));
    }

    #[test]
    fn a_long_cause_keeps_both_ends_and_fits_into_an_error() {
        let cause = format!("Kind{}root", "𝕏".repeat(5_000));
        let error = with_cause("failed".to_owned(), Some(cause));
        assert!(error.starts_with("failed: Kind") && error.ends_with("root"));
        assert!(error.len() < limits::ERROR_BYTES_MAX);
    }
}

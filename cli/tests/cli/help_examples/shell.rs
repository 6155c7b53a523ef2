//! Splits an example into commands and words, as a shell, cron or Docker would.

use regex_lite::Regex;
use std::sync::LazyLock;

/// The time of a line of a crontab.
static CRON_TIME: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(@\w+|[\d*][\d*/,-]*( +[\w*/,-]+){4}) +").unwrap());
static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^[A-Z_][A-Z_0-9]*=").unwrap());

/// One command of a pipeline or a list, without its redirections.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SimpleCommand {
    /// The assignments before the program, as `NAME=VALUE`.
    pub(super) variables: Vec<String>,
    pub(super) words: Vec<String>,
}

/// Returns the commands of the example at the start of `text`, which can continue on further lines.
///
/// An example ends at a comment, or at two spaces, which precede its description. A wildcard matches the name `a`, and variables
/// are not expanded.
pub(super) fn split(text: &str) -> Vec<SimpleCommand> {
    if let Some(rest) = text.strip_prefix("HEALTHCHECK CMD ") {
        let words = serde_json::from_str(rest.lines().next().unwrap()).unwrap();
        let variables = Vec::new();
        return vec![SimpleCommand { variables, words }];
    }
    let mut rest = without_time(text);
    let mut commands = vec![SimpleCommand::default()];
    while !(rest.is_empty() || rest.starts_with(['\n', '#']) || rest.starts_with("  ")) {
        let command = commands.last_mut().unwrap();
        if let Some(after) = rest.strip_prefix("\\\n") {
            rest = after.trim_start_matches(' ');
        } else if let Some(after) = rest.strip_prefix(' ') {
            rest = after;
        } else if rest.starts_with(['|', '&', ';']) {
            rest = rest.trim_start_matches(['|', '&', ';']);
            commands.push(SimpleCommand::default());
        } else if rest.starts_with(['<', '>']) || rest.starts_with("2>") {
            rest = rest[1..].trim_start_matches(['>', '&', ' ']);
            take_word(&mut rest);
        } else if command.words.is_empty() && ASSIGNMENT.is_match(rest) {
            command.variables.push(take_word(&mut rest));
        } else {
            command.words.push(take_word(&mut rest));
        }
    }
    commands.retain(|command| !command.words.is_empty());
    commands
}

/// Returns the command of a line of a crontab. Other lines remain unchanged.
pub(super) fn without_time(line: &str) -> &str {
    &line[CRON_TIME.find(line).map_or(0, |time| time.end())..]
}

/// Removes the first word from `rest`, and returns it without its quotes.
fn take_word(rest: &mut &str) -> String {
    let mut word = String::new();
    let mut quote = None;
    let mut chars = rest.chars();
    while let Some(next) = chars.clone().next() {
        if quote.is_none() && " \n|&;<>".contains(next) {
            break;
        }
        chars.next();
        match (quote, next) {
            (None, '\'' | '"') => quote = Some(next),
            (Some(open), _) if open == next => quote = None,
            (None, '\\') => word.extend(chars.next()),
            (Some('"'), '\\') if chars.as_str().starts_with(['"', '$', '\\', '`']) => {
                word.extend(chars.next());
            }
            (None, '*') => word.push('a'),
            _ => word.push(next),
        }
    }
    assert!(quote.is_none(), "a quote is not closed: {rest}");
    *rest = chars.as_str();
    word
}

#[test]
fn examples_are_split_like_in_a_shell() {
    for (example, expected) in [
        ("q a  its description\nnext", "q,a"),
        ("q a \\\n    --b # comment", "q,a,--b"),
        (r#"q '{"a": *}' "\"b\"" *.txt"#, r#"q,{"a": *},"b",a.txt"#),
        ("q 'a\n  b' ''", "q,a\n  b,"),
        ("seq 9 | A=1 q B=2 > out 2>&1", "seq,9 / A=1 q,B=2"),
        ("q -- psql < in.sql && ./deploy", "q,--,psql / ./deploy"),
        ("0 3 * * MON-FRI  q -- ./report >>log", "q,--,./report"),
        ("@daily q", "q"),
        (r#"HEALTHCHECK CMD ["q", "a"]"#, "q,a"),
    ] {
        let show = |command: &SimpleCommand| {
            let words = [command.words.join(",")];
            [&command.variables[..], &words].concat().join(" ")
        };
        let commands: Vec<String> = split(example).iter().map(show).collect();
        assert_eq!(commands.join(" / "), expected, "{example}");
    }
}

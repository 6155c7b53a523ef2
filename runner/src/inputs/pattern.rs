//! The patterns of bash: `*`, `?`, `[…]`, `{…}` and backslashes. Every text is a valid pattern, because a special character that
//! has no meaning in its place matches itself.

/// The limit on the patterns that braces can produce.
const ALTERNATIVES_MAX: usize = 100_000;
/// The limit on the text that the expansion of braces reads and writes.
const EXPANDED_BYTES_MAX: usize = 32 << 20;
/// The longest name of a file.
const NAME_BYTES_MAX: usize = 255;

/// A pattern without braces.
#[derive(Clone, Debug)]
pub(super) struct Pattern(Vec<Token>);

#[derive(Clone, Debug)]
enum Token {
    Literal(char),
    /// `[…]`, or `?` as the negation of the empty set.
    Set {
        is_negated: bool,
        members: Vec<Member>,
    },
    /// `*`
    Text,
    /// `**/`, which matches any number of directories.
    Directories,
}

#[derive(Clone, Debug)]
enum Member {
    Range(char, char),
    Class(fn(char) -> bool),
}

impl Pattern {
    pub(super) fn new(mut text: &str) -> Self {
        let mut tokens = Vec::new();
        while let Some((literal, rest)) = character(text) {
            let set = |is_negated, members| Token::Set {
                is_negated,
                members,
            };
            let is_name_start = matches!(
                tokens.last(),
                None | Some(Token::Literal('/') | Token::Directories)
            );
            let token;
            (token, text) = match text.as_bytes() {
                [b'*', b'*', b'/', ..] if is_name_start => (Token::Directories, &text[3..]),
                [b'*', ..] => (Token::Text, rest),
                [b'?', ..] => (set(true, Vec::new()), rest),
                [b'[', ..] => {
                    let inside = rest.strip_prefix(['!', '^']);
                    match members(inside.unwrap_or(rest)) {
                        Some((members, rest)) => (set(inside.is_some(), members), rest),
                        None => (Token::Literal(literal), rest),
                    }
                }
                _ => (Token::Literal(literal), rest),
            };
            tokens.push(token);
        }
        Self(tokens)
    }

    /// Returns the only text that matches, if the pattern has no wildcard.
    pub(super) fn literal(&self) -> Option<String> {
        let literal = |token: &Token| match token {
            Token::Literal(literal) => Some(*literal),
            _ => None,
        };
        self.0.iter().map(literal).collect()
    }

    /// Whether the name of a file matches. Only a dot matches a dot at its beginning.
    pub(super) fn matches_name(&self, name: &str) -> bool {
        let has_dot = matches!(self.0.first(), Some(Token::Literal('.')));
        (has_dot || !name.starts_with('.')) && self.matches(name)
    }

    /// Whether a text matches. Wildcards match all characters.
    pub(super) fn matches(&self, text: &str) -> bool {
        let text = Vec::from_iter(text.chars());
        // For each length, whether the tokens so far match that many characters.
        let mut matched = vec![false; text.len() + 1];
        matched[0] = true;
        for token in &self.0 {
            let (mut previous, mut any_shorter) = (matched[0], false);
            matched[0] &= matches!(token, Token::Text | Token::Directories);
            for (last, current) in text.iter().zip(&mut matched[1..]) {
                any_shorter |= previous;
                let next = match token {
                    Token::Literal(literal) => previous && literal == last,
                    Token::Set {
                        is_negated,
                        members,
                    } => previous && members.iter().any(|it| it.contains(*last)) != *is_negated,
                    Token::Text => *current || any_shorter,
                    Token::Directories => *current || (any_shorter && *last == '/'),
                };
                previous = std::mem::replace(current, next);
            }
        }
        matched[text.len()]
    }
}

impl Member {
    fn contains(&self, character: char) -> bool {
        match self {
            Self::Range(first, last) => (*first..=*last).contains(&character),
            Self::Class(contains) => contains(character),
        }
    }
}

/// Returns the first character without the backslash that escapes it, and the rest of the text.
fn character(text: &str) -> Option<(char, &str)> {
    let escaped = text.strip_prefix('\\').filter(|rest| !rest.is_empty());
    let mut characters = escaped.unwrap_or(text).chars();
    Some((characters.next()?, characters.as_str()))
}

/// Returns the members of a set and the text after its `]`, if it has one.
fn members(mut text: &str) -> Option<(Vec<Member>, &str)> {
    let mut members = Vec::new();
    while members.is_empty() || !text.starts_with(']') {
        if let Some((name, rest)) = text.strip_prefix("[:").and_then(|it| it.split_once(":]")) {
            members.push(Member::Class(class(name)));
            text = rest;
            continue;
        }
        let (first, rest) = character(text)?;
        let last;
        (last, text) = match rest.strip_prefix('-').filter(|it| !it.starts_with(']')) {
            Some(end) => character(end)?,
            None => (first, rest),
        };
        members.push(Member::Range(first, last));
    }
    Some((members, &text[1..]))
}

fn class(name: &str) -> fn(char) -> bool {
    match name {
        "alnum" => char::is_alphanumeric,
        "alpha" => char::is_alphabetic,
        "ascii" => |c| c.is_ascii(),
        "blank" => |c| c == ' ' || c == '\t',
        "cntrl" => char::is_control,
        "digit" => |c| c.is_ascii_digit(),
        "graph" => |c| !c.is_control() && !c.is_whitespace(),
        "lower" => char::is_lowercase,
        "print" => |c| !c.is_control(),
        "punct" => |c| c.is_ascii_punctuation(),
        "space" => char::is_whitespace,
        "upper" => char::is_uppercase,
        "word" => |c| c.is_alphanumeric() || c == '_',
        "xdigit" => |c| c.is_ascii_hexdigit(),
        _ => |_| false,
    }
}

/// Returns a pattern for each combination of the alternatives in braces, such as `{jpg,png}` or `{01..12}`.
pub(super) fn expand_braces(pattern: &str) -> Result<Vec<String>, String> {
    let (mut expanded, mut pending) = (Vec::new(), vec![pattern.to_owned()]);
    let mut bytes: usize = 0;
    let mut count = |pattern: &str, times: usize| {
        bytes = bytes.saturating_add(pattern.len().saturating_mul(times));
        (bytes <= EXPANDED_BYTES_MAX).then_some(()).ok_or(format!(
            "its braces expand to more than {EXPANDED_BYTES_MAX} bytes; use * or […] instead"
        ))
    };
    while let Some(pattern) = pending.pop() {
        // The search may read the rest of the pattern after each brace.
        count(&pattern, pattern.matches('{').count())?;
        match first_braces(&pattern) {
            Some((before, alternatives, after)) => {
                count(before, alternatives.len())?;
                count(after, alternatives.len())?;
                let alternatives = alternatives.iter().rev();
                pending.extend(alternatives.map(|it| format!("{before}{it}{after}")));
            }
            None => expanded.push(pattern),
        }
        if expanded.len() + pending.len() > ALTERNATIVES_MAX {
            return Err(format!(
                "its braces have more than {ALTERNATIVES_MAX} alternatives; use * or […] instead"
            ));
        }
    }
    Ok(expanded)
}

/// Returns the position of each character that no backslash escapes.
fn unescaped(text: &str) -> impl Iterator<Item = (usize, char)> {
    let mut is_escaped = false;
    text.char_indices().filter(move |(_, character)| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && *character == '\\';
        !was_escaped
    })
}

/// Returns the text before the first braces with alternatives, these alternatives, and the text after them.
fn first_braces(pattern: &str) -> Option<(&str, Vec<String>, &str)> {
    let mut openings = unescaped(pattern).filter(|(_, character)| *character == '{');
    openings.find_map(|(at, _)| {
        let (alternatives, after) = alternatives(&pattern[at + 1..])?;
        Some((&pattern[..at], alternatives, after))
    })
}

/// Returns the alternatives after a `{`, and the text after its `}`.
fn alternatives(text: &str) -> Option<(Vec<String>, &str)> {
    let (mut found, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, character) in unescaped(text) {
        match (character, depth) {
            ('}', 0) if found.is_empty() => return Some((sequence(&text[..at])?, &text[at + 1..])),
            (',' | '}', 0) => {
                found.push(text[start..at].to_owned());
                start = at + 1;
                if character == '}' {
                    return Some((found, &text[start..]));
                }
            }
            ('{', _) => depth += 1,
            ('}', _) => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Returns the numbers or letters of `FIRST..LAST` or `FIRST..LAST..STEP`.
fn sequence(text: &str) -> Option<Vec<String>> {
    let (first, last, step) = match Vec::from_iter(text.split(".."))[..] {
        [first, last] => (first, last, 1),
        [first, last, step] => (
            first,
            last,
            step.parse::<isize>().ok()?.unsigned_abs().max(1),
        ),
        _ => return None,
    };
    let values = |first: i64, last: i64| {
        let distances = (0..=first.abs_diff(last)).step_by(step);
        distances
            .take(ALTERNATIVES_MAX + 1)
            .map(move |distance| match first < last {
                true => first.wrapping_add_unsigned(distance),
                false => first.wrapping_sub_unsigned(distance),
            })
    };
    if let ([first], [last]) = (first.as_bytes(), last.as_bytes())
        && first.is_ascii_alphabetic()
        && last.is_ascii_alphabetic()
    {
        let letter = |code| char::from(code as u8).to_string();
        return Some(
            values((*first).into(), (*last).into())
                .map(letter)
                .collect(),
        );
    }
    let is_padded =
        |number: &str| number.len() > 1 && number.trim_start_matches('-').starts_with('0');
    let width = match is_padded(first) || is_padded(last) {
        true => first.len().max(last.len()),
        false => 0,
    };
    let numbers = values(first.parse().ok()?, last.parse().ok()?);
    let numbers = numbers.map(|number| format!("{number:0width$}"));
    (width <= NAME_BYTES_MAX).then(|| numbers.collect())
}

/// A pattern for whole paths, in which wildcards also match slashes, as in `find -path`.
#[derive(Clone, Debug)]
pub struct PathFilter(Vec<Pattern>);

impl PathFilter {
    /// Parses a pattern, with its alternatives in braces.
    pub fn parse(text: &str) -> Result<Self, String> {
        let pattern = |text: &String| Pattern::new(text.trim_start_matches("./"));
        Ok(Self(expand_braces(text)?.iter().map(pattern).collect()))
    }

    /// Whether an alternative matches this path.
    pub fn matches(&self, path: &str) -> bool {
        self.0.iter().any(|pattern| pattern.matches(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wildcards_of_a_filter_match_slashes() {
        let paths = ["a.txt", "ba.txt", "in/a.txt", "in/deep/7.md"];
        for (pattern, expected) in [
            ("*.txt", &paths[..3]),
            ("**/*.{txt,md}", &paths),
            ("**/a.txt", &["a.txt", "in/a.txt"]),
            ("./in/**", &paths[2..]),
            ("in/**/[[:digit:]].md", &paths[3..]),
            ("[^ab]*", &paths[2..]),
        ] {
            let filter = PathFilter::parse(pattern).unwrap();
            let found = Vec::from_iter(paths.into_iter().filter(|path| filter.matches(path)));
            assert_eq!(found, expected, "{pattern}");
        }
    }

    #[test]
    fn the_number_of_alternatives_is_limited() {
        let error = expand_braces("{1..9000000000000000000}").unwrap_err();
        assert!(error.contains("more than 100000"), "{error}");
    }

    #[test]
    fn the_size_of_the_alternatives_is_limited() {
        assert_eq!(expand_braces(&"{a,b}".repeat(16)).unwrap().len(), 1 << 16);
        for rest in ["x".repeat(1_000), "{".repeat(100)] {
            let error = expand_braces(&format!("{{1..99999}}{rest}")).unwrap_err();
            assert!(error.contains("bytes; use *"), "{error}");
        }
        let wide = format!("{{{}..2}}", "0".repeat(70_000));
        assert_eq!(expand_braces(&wide).unwrap(), [wide]);
    }
}

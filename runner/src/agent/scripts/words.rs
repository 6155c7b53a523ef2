//! Finds the words of a command that can be paths.
//!
//! This is no parser of a shell, because an argument can be a program in any language. It splits each argument in several ways
//! instead. A wrong word does no harm unless a file has that name.

use std::collections::BTreeSet;

/// Returns the arguments and their parts, except for those to which output is redirected anywhere in the command.
pub(super) fn words(arguments: &[String]) -> BTreeSet<String> {
    let separators: [fn(char) -> bool; 6] = [
        |_| false,
        |it| it == '=',
        |it| it == '"',
        |it| it == '\'',
        |it| it.is_ascii_whitespace() || "\"'`;|&()<>=\\".contains(it),
        |it| it.is_ascii_whitespace() || "\"'`;|&()<>=\\:,[".contains(it),
    ];
    let (mut words, mut written) = (BTreeSet::new(), BTreeSet::new());
    for argument in arguments {
        // No argument contains NUL, so it can stand for an escaped space.
        let text = argument.replace("\\ ", "\0");
        for is_separator in separators {
            let mut start = 0;
            for part in text.split(is_separator) {
                let word = part.replace('\0', " ");
                if !word.is_empty() && ends_with_redirection(&text[..start]) {
                    written.insert(word.trim_start_matches("./").to_owned());
                } else if !word.is_empty() && !word.contains('\n') {
                    words.insert(word);
                }
                // Each separator has one byte.
                start += part.len() + 1;
            }
        }
    }
    words.retain(|word| !written.contains(word.trim_start_matches("./")));
    words
}

fn ends_with_redirection(text: &str) -> bool {
    let text = text.strip_suffix(['"', '\'']).unwrap_or(text);
    let text = text.trim_end_matches([' ', '\t']);
    let line = text.rsplit('\n').next().unwrap_or_default();
    // An arrow in a message or a comment must not hide a script.
    let is_prose =
        line.trim_start().starts_with('#') || line.ends_with("->") || line.ends_with("=>");
    !is_prose && (line.ends_with('>') || line.ends_with(">|"))
}

//! Reads `options` as the server does: as a command line in which a backslash escapes the next character.

/// The switches of the server that take no argument. Another switch can follow them in the same word.
const FLAGS: &str = "bEeFijlnOPsT";

/// Returns the last value that `options` gives to a setting.
pub(super) fn setting(options: &str, name: &str) -> Option<String> {
    let words = split(options);
    let mut words = words.iter().map(String::as_str);
    let mut last = None;
    while let Some(switches) = words.next().and_then(|word| word.strip_prefix('-')) {
        let (switch, argument) = match switches
            .trim_start_matches(|it: char| FLAGS.contains(it))
            .split_at_checked(1)
        {
            Some((switch, "")) => (switch, words.next().unwrap_or_default()),
            Some(joined) => joined,
            None => continue,
        };
        if let ("c" | "-", Some((key, value))) = (switch, argument.split_once('='))
            && key.replace('-', "_").eq_ignore_ascii_case(name)
        {
            last = Some(value.to_owned());
        }
    }
    last
}

fn split(options: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let mut characters = options.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next()),
            ' ' | '\t'..='\r' => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

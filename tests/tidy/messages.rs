//! Checks that only `core/src/pure/fixed_words.rs` looks for words in the text of an error. Other code matches a reason.

/// The fields that hold the text of an error.
const TEXTS: [&str; 2] = [".detail", ".message"];

const SEARCHES: [&str; 9] = [
    "contains",
    "starts_with",
    "ends_with",
    "find",
    "replace",
    "split",
    "split_once",
    "strip_prefix",
    "trim_end_matches",
];

/// Whether the code searches such a text for a literal or a constant.
fn reads_a_message(code: &str) -> bool {
    let code: String = code.split_whitespace().collect();
    let is_fixed = |rest: &str| {
        let argument = rest.split([',', ')']).next().unwrap();
        let name = argument.rsplit("::").next().unwrap();
        argument.starts_with('"') || name.starts_with(char::is_uppercase)
    };
    let mut calls = TEXTS
        .iter()
        .flat_map(|text| SEARCHES.map(|search| format!("{text}.{search}(")));
    calls.any(|call| code.split(&call).skip(1).any(is_fixed))
}

#[test]
fn a_search_for_fixed_words_is_found() {
    assert!(reads_a_message(
        "error.detail\n    .contains(\"no leader\")"
    ));
    assert!(reads_a_message(
        "failure.message.starts_with(rules::SILENT)"
    ));
    assert!(!reads_a_message("error.detail.contains(address)"));
}

#[test]
fn no_product_code_reads_the_text_of_an_error() {
    let mut files = super::files("");
    files.retain(|path| path.ends_with(".rs") && !path.contains("test"));
    files.retain(|path| {
        let code = super::read(path);
        reads_a_message(code.split("\nmod tests {").next().unwrap())
    });
    assert!(
        files.is_empty(),
        "give the error a `Reason`, or move the search to core/src/pure/fixed_words.rs: {files:?}"
    );
}

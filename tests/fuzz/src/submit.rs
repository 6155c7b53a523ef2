//! The templates of `quorate submit`.

use quorate::parsers::{File, Item, Template};

/// Returns templates, each with an item on a second line.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let templates = [
        r#"{"in":"{path}","out":"{stem}.{ext}","n":"{index}","k":["{item}","{/a/0/b~1c}","{size}"]}"#,
        "{{{name}}} {dir} {/a}",
    ];
    let seed = |template| format!("{template}\n{}", r#"{"a":[{"b/c":"d.e"}]}"#).into_bytes();
    templates.map(seed).into()
}

/// Fills a template. The payload of a JSON template must be JSON.
pub(super) fn fill(input: &[u8]) -> String {
    let input = String::from_utf8_lossy(input);
    let (template, text) = input.split_once('\n').unwrap_or((&input, ""));
    let item = Item {
        index: 3,
        text: text.to_owned(),
        is_json: true,
        file: Some(File {
            path: text.into(),
            size: 9,
            ..File::default()
        }),
    };
    let filled = Template::parse(template).and_then(|template| template.fill(&item));
    if let Ok((payload, true)) = &filled {
        serde_json::from_slice::<serde::de::IgnoredAny>(payload).expect("the payload is JSON");
    }
    super::targets::outcome(filled)
}

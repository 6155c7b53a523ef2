//! Compares the codes of languages. In one library, Matroska writes `ger`, MP4 writes `deu`, and WebM writes `de`.

use super::tags::mp4_language;

/// The bibliographic codes of ISO 639-2, each with the other code of its language.
const BIBLIOGRAPHIC: [(&str, &str); 20] = [
    ("alb", "sqi"),
    ("arm", "hye"),
    ("baq", "eus"),
    ("bur", "mya"),
    ("chi", "zho"),
    ("cze", "ces"),
    ("dut", "nld"),
    ("fre", "fra"),
    ("geo", "kat"),
    ("ger", "deu"),
    ("gre", "ell"),
    ("ice", "isl"),
    ("mac", "mkd"),
    ("mao", "mri"),
    ("may", "msa"),
    ("per", "fas"),
    ("rum", "ron"),
    ("slo", "slk"),
    ("tib", "bod"),
    ("wel", "cym"),
];

/// Whether a track with the language `stated` is in the `wanted` one. `pt` includes `pt-BR`, but not the reverse.
pub(super) fn includes(wanted: &str, stated: &str) -> bool {
    let has_region = wanted.contains('-');
    let is_same_language = standard(wanted).is_some_and(|code| Some(code) == standard(stated));
    wanted.eq_ignore_ascii_case(stated) || !has_region && is_same_language
}

/// Returns the one code by which a language is compared, if it is known.
fn standard(language: &str) -> Option<String> {
    let code = mp4_language(language);
    match BIBLIOGRAPHIC.iter().find(|(known, _)| *known == code) {
        Some((_, other)) => Some((*other).to_owned()),
        None => (code != "und").then_some(code),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_of_a_language_names_it() {
        for (wanted, stated, expected) in [
            ("ger", "deu", true),
            ("de", "ger", true),
            ("ENG", "en", true),
            ("por", "pt-BR", true),
            ("pt-br", "pt-BR", true),
            ("und", "und", true),
            ("pt-BR", "por", false),
            ("eng", "und", false),
            ("English", "und", false),
            ("2", "und", false),
        ] {
            assert_eq!(includes(wanted, stated), expected, "{wanted} {stated}");
        }
    }
}

//! Finds the passwords in the variables of `--env`, which are in the key of a job, but must be in no log.

use percent_encoding::percent_decode_str;

/// The ends of the names that say that their value is secret.
const SECRET_ENDS: [&str; 8] = [
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "SECRET",
    "TOKEN",
    "APIKEY",
    "ACCESSKEY",
    "ACCOUNTKEY",
];
/// Such ends that must be a word of their own, unlike those of `BYPASS` and `MONKEY`.
const SECRET_WORDS: [&str; 6] = ["KEY", "PASS", "PW", "PWD", "SIG", "SIGNATURE"];
/// The schemes of the HTTP header `Authorization`, which a token follows.
const SCHEMES: [&str; 2] = ["Basic", "Bearer"];
/// The last words of the names whose value only says where a secret is.
const REFERENCES: [&str; 7] = ["ARN", "DIR", "FILE", "ID", "NAME", "PATH", "URL"];
/// A shorter value would match unrelated output.
const BYTES_MIN: usize = 6;
/// A shorter user without a password is a name and no token, and a shorter word in `SORT_KEY` is a column.
const TOKEN_BYTES_MIN: usize = 16;
/// Values that logs have for other reasons.
const COMMON: [&str; 12] = [
    "default",
    "disabled",
    "enabled",
    "example",
    "localhost",
    "mariadb",
    "optional",
    "password",
    "postgres",
    "rabbitmq",
    "required",
    "secret",
];

/// Returns the texts to mask for a variable. A short or common password is masked only next to its user or its name.
pub(super) fn of_variable(name: &str, value: &str) -> Vec<String> {
    let mut texts = Vec::new();
    // The variable of the shell is a directory.
    if name != "PWD" && is_secret(name, value) {
        add(&mut texts, value, &format!("{name}={value}"));
    }
    for login in logins(value) {
        match login.split_once(':') {
            Some(("", password)) => add(&mut texts, password, &format!("{login}@")),
            Some((user, password)) if user == password => texts.push(login.to_owned()),
            Some((_, password)) => add(&mut texts, password, login),
            None if login.len() >= TOKEN_BYTES_MIN => add(&mut texts, login, login),
            None => {}
        }
    }
    for (operator, _) in value.match_indices(['=', ':']) {
        if let Some((password, setting)) = secret_setting(value, operator) {
            add(&mut texts, password, setting);
        }
    }
    let words: Vec<&str> = value.split_whitespace().collect();
    for pair in words.windows(2) {
        if let Some(password) = secret_operand(pair[0], pair[1]) {
            add(&mut texts, password, &pair.join(" "));
        }
    }
    texts
}

/// Returns the password in two words such as `--password hunter2` or `Bearer TOKEN`.
fn secret_operand<'a>(word: &str, next: &'a str) -> Option<&'a str> {
    let word = word.trim_start_matches(['\'', '"']);
    let operand = next.split(['\'', '"']).find(|part| !part.is_empty())?;
    let is_option = word.starts_with("--") && !word.contains('=') && !operand.starts_with('-');
    let is_token = SCHEMES.contains(&word) && operand.len() >= TOKEN_BYTES_MIN;
    (is_token || (is_option && is_secret(word, operand))).then_some(operand)
}

/// Adds a password as it is written and as it is meant, or else the text that surrounds it.
fn add(texts: &mut Vec<String>, password: &str, surrounded: &str) {
    let is_distinct = |text: &str| {
        text.trim().len() >= BYTES_MIN && !COMMON.iter().any(|word| word.eq_ignore_ascii_case(text))
    };
    if is_distinct(password) {
        let decoded = percent_decode_str(password).decode_utf8_lossy();
        texts.push(password.to_owned());
        texts.extend((decoded != password && is_distinct(&decoded)).then(|| decoded.into_owned()));
    } else if !password.trim().is_empty() {
        texts.push(surrounded.to_owned());
    }
}

fn is_secret(name: &str, value: &str) -> bool {
    // `PASSWORD2` and `API_KEY_2` are named like the first of their kind.
    let name = name.trim_end_matches(|last: char| last.is_ascii_digit() || last == '_');
    let name = name.to_ascii_uppercase();
    let words: Vec<&str> = name.split(['_', '-', '.']).collect();
    let last = words.last().copied().unwrap_or_default();
    let has_word = words.contains(&"SECRET") || words.contains(&"PASSWORD");
    let is_word = value.len() < TOKEN_BYTES_MIN
        && value
            .chars()
            .all(|next| next.is_ascii_lowercase() || next == '_');
    SECRET_ENDS.iter().any(|end| name.ends_with(end))
        || (has_word && !REFERENCES.contains(&last))
        || (SECRET_WORDS.contains(&last) && !(last == "KEY" && is_word))
}

/// Returns the `USER:PASSWORD` or `TOKEN` of each URL in a value, and of an address such as `USER:PASSWORD@tcp(HOST)/DATABASE`.
fn logins(value: &str) -> impl Iterator<Item = &str> {
    let of_driver = value.split_once("@tcp(").map(|(login, _)| login);
    let of_driver = of_driver.filter(|login| !login.contains("://"));
    value
        .split("://")
        .skip(1)
        .filter_map(login)
        .chain(of_driver)
}

/// Returns the login in a URL without its scheme. Many programs accept a password with an unescaped `@`, `/` or `#`.
fn login(url: &str) -> Option<&str> {
    let url = url.split_whitespace().next()?;
    let authority = url.split(['/', '?', '#']).next()?;
    if let Some((login, _)) = authority.rsplit_once('@') {
        return Some(login);
    }
    let (_, port) = authority.rsplit_once(':')?;
    let is_host = port.parse::<u16>().is_ok() || port.ends_with(']');
    let (login, _) = url.rsplit_once('@').filter(|_| !is_host)?;
    Some(login)
}

/// If a secret name precedes this position, returns its value, and the whole setting. That can be in a connection string, in the
/// query of a URL, among options, or in JSON.
fn secret_setting(text: &str, operator: usize) -> Option<(&str, &str)> {
    let (before, after) = text.split_at(operator);
    let before = match before.strip_suffix('"') {
        Some(quoted) => quoted,
        None if after.starts_with('=') => before.trim_end(),
        None => return None,
    };
    let outside =
        before.trim_end_matches(|next: char| next.is_ascii_alphanumeric() || "_-.".contains(next));
    let name = &before[outside.len()..];

    let written = after[1..].trim_start();
    let (inner, ends): (&str, &[char]) = match written.chars().next()? {
        '\'' => (&written[1..], &['\'']),
        '"' => (&written[1..], &['"']),
        '{' => (&written[1..], &['}']),
        _ if outside.ends_with(['?', '&']) => (written, &['&', ' ', '\n']),
        _ if outside.trim_end().ends_with(';') || (outside.is_empty() && text.contains(';')) => {
            (written, &[';'])
        }
        _ => (written, &[' ', '\n']),
    };
    let value = inner.split(ends).next()?;
    let end = text.len() - inner.len() + value.len();
    is_secret(name, value).then(|| (value, &text[outside.len()..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_found_and_other_values_are_not() {
        let table: [(&str, &str, &[&str]); 33] = [
            ("DB", "postgres://app:hunter2@db/shop", &["hunter2"]),
            (
                "DB",
                "postgres://app:hun%40ter2@db",
                &["hun%40ter2", "hun@ter2"],
            ),
            ("DB", "postgres://app:hun@ter2@db", &["hun@ter2"]),
            ("DB", "postgres://app:hun/ter#2@db/shop", &["hun/ter#2"]),
            (
                "DB",
                "a://b:hunter2@c,a://b:hunter3@d",
                &["hunter2", "hunter3"],
            ),
            ("DB", "app:hunter2@tcp(db:3306)/shop", &["hunter2"]),
            (
                "GIT",
                "https://0123456789abcdef@host/a",
                &["0123456789abcdef"],
            ),
            ("DB", "host=db password=hun;ter2 user=app", &["hun;ter2"]),
            ("DB", "host=db password = 'hun ter2'", &["hun ter2"]),
            ("DB", "Server=db; Pwd=hun ter2;Uid=app", &["hun ter2"]),
            (
                "DB",
                "jdbc:mysql://db/shop?password=hunter2&a=b",
                &["hunter2"],
            ),
            ("OPTIONS", "-Ddb.password=hunter2 -Xmx1g", &["hunter2"]),
            (
                "LOGIN",
                r#"{"user": "app", "password": "hunter2"}"#,
                &["hunter2"],
            ),
            ("PGPASSWORD", "hunter2", &["hunter2"]),
            ("api_token", "hunter2", &["hunter2"]),
            ("API_KEY", "hunter2", &["hunter2"]),
            ("SECRET_KEY_BASE", "hunter2", &["hunter2"]),
            ("API_KEY_2", "hunter2", &["hunter2"]),
            ("SMTP_PW", "hunter2", &["hunter2"]),
            ("OPTIONS", "--user app --password 'hunter2'", &["hunter2"]),
            (
                "HEADER",
                "Authorization: Bearer 0123456789abcdef",
                &["0123456789abcdef"],
            ),
            // These would garble a log.
            (
                "DB",
                "postgres://postgres:postgres@db",
                &["postgres:postgres"],
            ),
            ("DB", "redis://:1@db", &[":1@"]),
            ("DB", "host=db password=a", &["password=a"]),
            ("USE_TOKEN", "true", &["USE_TOKEN=true"]),
            // These are no passwords.
            ("API_TOKEN", "", &[]),
            ("SORT_KEY", "customer_id", &[]),
            ("PASSWORD_FILE", "/run/password", &[]),
            ("OPTIONS", "--no-password --verbose --key customer_id", &[]),
            ("TITLE", "Basic statistics", &[]),
            ("PWD", "/home/ada", &[]),
            ("MAX_TOKENS", "1000000", &[]),
            ("SITE", "https://host:8080/@ada ssh://git@host/a", &[]),
        ];
        for (name, value, expected) in table {
            assert_eq!(of_variable(name, value), expected, "{name}={value}");
        }
    }
}

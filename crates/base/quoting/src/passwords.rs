//! Finds the passwords of URLs in any text. Errors quote malformed URLs, so a parser of valid ones would not do.

use std::ops::Range;

const SEPARATOR: &str = "://";

/// The text with `***` for the password of each URL.
pub fn without_passwords(text: &str) -> String {
    let mut hidden = String::with_capacity(text.len());
    let mut copied = 0;
    for password in url_passwords(text) {
        hidden.extend([&text[copied..password.start], "***"]);
        copied = password.end;
    }
    hidden + &text[copied..]
}

/// The places of the passwords of all URLs in a text, in order.
pub fn url_passwords(text: &str) -> Vec<Range<usize>> {
    let urls = text.match_indices(SEPARATOR).filter_map(|(at, _)| {
        let start = at + SEPARATOR.len();
        let rest = text[start..].split(SEPARATOR).next()?;
        let is_redis = text[..at].ends_with("redis") || text[..at].ends_with("rediss");
        let password = password_in(first_word(rest), is_redis)?;
        Some(start + password.start..start + password.end)
    });
    urls.filter(|password| !password.is_empty()).collect()
}

/// The text before the first blank or closing quote. So a line of JSON stays valid without the password.
fn first_word(text: &str) -> &str {
    let mut is_escaped = false;
    let end = text.find(|char: char| {
        let is_end = char.is_whitespace() || (char == '"' && !is_escaped);
        is_escaped = char == '\\' && !is_escaped;
        is_end
    });
    &text[..end.unwrap_or(text.len())]
}

/// The password in a URL without its scheme. People leave `/` and `@` in passwords unescaped.
fn password_in(url: &str, is_redis: bool) -> Option<Range<usize>> {
    let colon = url.find([':', '/', '[']).filter(|at| url[*at..].starts_with(':'));
    let after_port = colon.and_then(|colon| {
        let digits = url[colon + 1..].bytes().take_while(u8::is_ascii_digit).count();
        (1..=5).contains(&digits).then(|| &url[colon + 1 + digits..])
    });
    match (colon, url.rfind('@')) {
        // The `@` is in the path behind HOST:PORT.
        _ if !is_redis && after_port.is_some_and(|rest| rest.starts_with('/')) => None,
        (Some(colon), Some(at)) if colon < at => Some(colon + 1..at),
        // One word before the host is a password for redis-cli, and often a token elsewhere.
        (_, Some(at)) => (is_redis || !url[..at].contains('/')).then_some(0..at),
        // A list was split at a comma in the password.
        (Some(colon), None) if is_redis && after_port.is_none() => Some(colon + 1..url.len()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_and_other_urls_stay() {
        for (text, hidden) in [
            ("at redis://ann:secret@db:6379/0: no", "at redis://ann:***@db:6379/0: no"),
            ("rediss://:12/ä@c@[::1]:1", "rediss://:***@[::1]:1"),
            ("redis://secret@db:1", "redis://***@db:1"),
            ("redis://ann:cut", "redis://ann:***"),
            ("a=http://a:1,b=https://u:p@b:2", "a=http://a:1,b=https://u:***@b:2"),
            (r#"{"a":"http://u:p\"q@h","b":"c@d"}"#, r#"{"a":"http://u:***@h","b":"c@d"}"#),
        ] {
            assert_eq!(without_passwords(text), hidden);
        }
        for text in
            ["http://h:80/a@b", "unix:///run/a@b", "redis://[::1]:1", "redis://h:1 a@b", "://"]
        {
            assert_eq!(without_passwords(text), text);
        }
    }
}

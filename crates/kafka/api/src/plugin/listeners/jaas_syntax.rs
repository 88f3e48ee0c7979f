//! Parses Java's login configuration (JAAS). No error shows a part of the text, because the text has passwords.
//!
//! A setting is a list of modules, each `CLASS FLAG KEY=VALUE…;`. A file has sections, each `NAME { MODULES };`.

const FORM: &str = "write the class of a login module, the word required, its options as user_NAME=\"PASSWORD\", and a semicolon";
const SYMBOLS: &str = "{};=";

/// One login module.
pub(super) struct LoginModule {
    pub(super) class: String,
    pub(super) options: Vec<(String, String)>,
}

enum Token {
    Word(String),
    Symbol(char),
}

/// The modules of a setting.
pub(super) fn modules(text: &str) -> Result<Vec<LoginModule>, &'static str> {
    modules_of(&tokens(text)?)
}

/// The sections of a file, with their names.
pub(super) fn sections(text: &str) -> Result<Vec<(String, Vec<LoginModule>)>, &'static str> {
    const SECTION: &str = "write each section as NAME { MODULES };";
    let (tokens, mut sections) = (tokens(text)?, Vec::new());
    let mut rest = &tokens[..];
    while let [Token::Word(name), Token::Symbol('{'), body @ ..] = rest {
        let end = body.iter().position(|it| matches!(it, Token::Symbol('}'))).ok_or(SECTION)?;
        sections.push((name.clone(), modules_of(&body[..end])?));
        rest = match &body[end + 1..] {
            [Token::Symbol(';'), rest @ ..] | rest => rest,
        };
    }
    if rest.is_empty() { Ok(sections) } else { Err(SECTION) }
}

fn modules_of(mut rest: &[Token]) -> Result<Vec<LoginModule>, &'static str> {
    let mut modules = Vec::new();
    while let [Token::Word(class), Token::Word(_flag), after @ ..] = rest {
        let mut module = LoginModule { class: class.clone(), options: Vec::new() };
        rest = after;
        while let [Token::Word(key), Token::Symbol('='), Token::Word(value), after @ ..] = rest {
            module.options.push((key.clone(), value.clone()));
            rest = after;
        }
        let [Token::Symbol(';'), after @ ..] = rest else { return Err(FORM) };
        modules.push(module);
        rest = after;
    }
    if rest.is_empty() { Ok(modules) } else { Err(FORM) }
}

fn tokens(mut text: &str) -> Result<Vec<Token>, &'static str> {
    // A compose file often keeps the backslashes that continue the lines of a server.properties.
    let is_blank = |it: char| it.is_whitespace() || it == '\\' || it == '\u{feff}';
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start_matches(is_blank);
        let Some(first) = text.chars().next() else { return Ok(tokens) };
        text = if text.starts_with("//") {
            text.split_once('\n').map_or("", |it| it.1)
        } else if let Some(comment) = text.strip_prefix("/*") {
            comment.split_once("*/").ok_or("a comment has no end")?.1
        } else if SYMBOLS.contains(first) {
            tokens.push(Token::Symbol(first));
            &text[1..]
        } else if first == '"' || first == '\'' {
            let (word, rest) = quoted(&text[1..], first).ok_or("a quote has no end")?;
            tokens.push(Token::Word(word));
            rest
        } else {
            let end = text.find(|it| is_blank(it) || SYMBOLS.contains(it)).unwrap_or(text.len());
            tokens.push(Token::Word(text[..end].into()));
            &text[end..]
        };
    }
}

/// The text up to the closing quote, and the rest.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let (mut word, mut chars) = (String::new(), text.chars());
    loop {
        word.push(match chars.next()? {
            next if next == quote => return Some((word, chars.as_str())),
            '\\' => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_sections_comments_and_quotes() {
        let text = "// a\nOne { a.B required /* c=\"d\" */ k=v \\\n u_é = \"x\\\";//\" p='y'; c.D optional; };Two{}";
        let found = sections(text).unwrap();
        let options = Vec::from_iter(
            found[0].1[0].options.iter().map(|(key, value)| format!("{key}={value}")),
        );
        assert_eq!(options, ["k=v", "u_é=x\";//", "p=y"]);
        assert_eq!((found[0].1[1].class.as_str(), found[1].0.as_str()), ("c.D", "Two"));
    }

    #[test]
    fn a_malformed_text_is_refused() {
        for text in [
            "a.B required",
            "a.B k=v;",
            "a.B required k=;",
            "a.B required k=\"v;",
            "a.B required; k=v;",
            "/*",
        ] {
            assert!(modules(text).is_err(), "{text}");
            assert!(sections(&format!("S {{ {text} }};")).is_err(), "{text}");
        }
        assert!(sections("S { a.B required;").is_err());
    }
}

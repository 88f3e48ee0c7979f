//! The names that a client's certificate logs in with, and the rules that turn its subject into a user's name.

use std::str::FromStr;

use regex_lite::Regex;

/// The names of a verified certificate. They are found once for each connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateNames {
    /// The subject as RFC 2253 writes it, such as `CN=shop,O=Example`.
    pub subject: String,
    /// The result of the [`NameRules`]; none if no rule matches.
    pub mapped: Option<String>,
}

/// A list of `RULE:pattern/replacement/[L|U]` and `DEFAULT`, as in KIP-371. The first rule that matches the whole subject counts.
/// `DEFAULT` gives the common name, or the subject if there is no common name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameRules {
    rules: Vec<NameRule>,
    has_default: bool,
    default_keeps_subject: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct NameRule {
    pattern: SubjectPattern,
    replacement: String,
    /// `L` for lower case, or `U` for upper case.
    case: Option<char>,
}

/// A regular expression that must match a whole subject.
#[derive(Clone, Debug)]
struct SubjectPattern(Regex);

impl Default for NameRules {
    fn default() -> Self {
        NameRules { rules: Vec::new(), has_default: true, default_keeps_subject: false }
    }
}

impl FromStr for NameRules {
    type Err = &'static str;

    fn from_str(mut text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write RULE:pattern/replacement/ for each rule, with commas between them; DEFAULT may come last";
        let mut rules = Vec::new();
        while text.trim() != "DEFAULT" {
            let rest = text.trim_start().strip_prefix("RULE:").ok_or(FORM)?;
            let (pattern, rest) = split_at_slash(rest).ok_or(FORM)?;
            let (replacement, rest) = split_at_slash(rest).ok_or(FORM)?;
            let case = rest.chars().next().filter(|it| matches!(it, 'L' | 'U'));
            let rule = NameRule {
                pattern: SubjectPattern::new(pattern)?,
                replacement: replacement.into(),
                case,
            };
            rule.replace(&vec![""; rule.pattern.0.captures_len()])
                .ok_or("a $ in a replacement names no group of its pattern")?;
            rules.push(rule);
            text = match rest[usize::from(case.is_some())..].trim() {
                "" => return Ok(NameRules { rules, has_default: false, ..NameRules::default() }),
                rest => rest.strip_prefix(',').ok_or(FORM)?,
            };
        }
        Ok(NameRules { rules, ..NameRules::default() })
    }
}

impl NameRules {
    /// The same rules, but `DEFAULT` gives the whole subject, as in KIP-371.
    pub fn keeping_subjects(self) -> Self {
        NameRules { default_keeps_subject: true, ..self }
    }

    /// Whether the list ends with `DEFAULT`.
    pub fn has_default(&self) -> bool {
        self.has_default
    }

    /// The names of a certificate; none if it has neither a subject nor a common name.
    pub fn names(&self, subject: String, common_name: Option<&str>) -> Option<CertificateNames> {
        let common_name = common_name.filter(|_| !self.default_keeps_subject);
        let default = Some(common_name.unwrap_or(&subject)).filter(|it| !it.is_empty())?;
        let mapped =
            self.rules.iter().find_map(|rule| rule.replace(&rule.pattern.groups(&subject)?));
        let mapped = mapped.or_else(|| self.has_default.then(|| default.to_owned()));
        Some(CertificateNames { subject, mapped })
    }
}

impl NameRule {
    /// The replacement with the texts of the groups; none if it names a group that does not exist.
    fn replace(&self, groups: &[&str]) -> Option<String> {
        let (mut name, mut rest) = (String::new(), self.replacement.chars());
        while let Some(next) = rest.next() {
            match next {
                '$' => name.push_str(groups.get(rest.next()?.to_digit(10)? as usize)?),
                '\\' => name.push(rest.next()?),
                other => name.push(other),
            }
        }
        Some(match self.case {
            Some('L') => name.to_lowercase(),
            Some(_) => name.to_uppercase(),
            None => name,
        })
    }
}

impl SubjectPattern {
    fn new(text: &str) -> Result<Self, &'static str> {
        // The text must be valid by itself, or `a)|(b` would escape the anchors.
        let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
        whole.map(SubjectPattern).map_err(
            |_| "a pattern is malformed, or has look-around, a backreference or a Unicode class",
        )
    }

    /// The text of each group, if the pattern matches.
    fn groups<'a>(&self, subject: &'a str) -> Option<Vec<&'a str>> {
        let groups = self.0.captures(subject)?;
        Some(groups.iter().map(|group| group.map_or("", |it| it.as_str())).collect())
    }
}

impl PartialEq for SubjectPattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Eq for SubjectPattern {}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|next: char| {
        let is_end = next == '/' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mapped(rules: &str, subject: &str) -> Option<String> {
        rules.parse::<NameRules>().unwrap().names(subject.into(), Some("common"))?.mapped
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_names_the_user() {
        let rules =
            r"RULE:^CN=(.*?),OU=(?:Apps|Jobs).*$/$1/L, RULE:[Cc]N=([^,]+),O=(\w+)/$2\/$1/U,DEFAULT";
        for (subject, name) in [
            ("CN=Shöp,OU=Jobs,OU=Apps", "shöp"),
            ("CN=ann,O=x_1", "X_1/ANN"),
            ("CN=ann,O=x,C=DE", "common"),
            ("L=y,CN=ann,O=x", "common"),
        ] {
            assert_eq!(mapped(rules, subject).as_deref(), Some(name));
        }
        assert_eq!(mapped("RULE:CN=([a-c.-]+)(x)?/$1$2/", "CN=a-b").as_deref(), Some("a-b"));
        assert_eq!(mapped("RULE:(?i)cn=(a|a{2})/$1/", "CN=aa").as_deref(), Some("aa"));
        assert_eq!(mapped("RULE:(a*)*b/$0/", &"a".repeat(500)), None);
    }

    #[test]
    fn a_rule_that_could_be_misread_is_refused() {
        let patterns = ["(a", "a)", "[a", "*", "a)|(b", "(?=a)", r"\p", "[a[b]]", "[b-a]"];
        let rules = ["", "RULE:a/b", "RULE:a/$1/", "RULE:a/b/X", "DEFAULT,RULE:a/b/"];
        for text in
            patterns.map(|it| format!("RULE:{it}/x/")).into_iter().chain(rules.map(String::from))
        {
            assert!(text.parse::<NameRules>().is_err(), "{text}");
        }
    }
}

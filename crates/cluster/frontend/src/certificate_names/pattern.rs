//! The regular expressions of name rules. A library for them would be far larger than the rest of the login code.
//!
//! A pattern is compiled into steps, which are tried with backtracking. No step is tried twice at one position, so the time is
//! linear in the text. Syntax that is not implemented is refused.

use std::ops::RangeInclusive;

const UNSUPPORTED: &str = r"a pattern may have only text, . [] [^] \d \w \s () (?:) | ^ $, and * + ? with their lazy forms";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pattern {
    steps: Vec<Step>,
    group_count: usize,
}

/// Offsets count from the step itself.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Class {
        ranges: Vec<RangeInclusive<char>>,
        is_negated: bool,
    },
    /// Tries the first offset, then the second.
    Fork(isize, isize),
    Jump(isize),
    /// Records the position. Group `n` lies between the marks `2n` and `2n + 1`.
    Mark(usize),
    Start,
    End,
}

struct PatternParser<'a> {
    rest: &'a str,
    group_count: usize,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Result<Self, &'static str> {
        let mut parser = PatternParser { rest: text, group_count: 0 };
        let steps = parser.group().filter(|_| parser.rest.is_empty()).ok_or(UNSUPPORTED)?;
        Ok(Pattern { steps, group_count: parser.group_count })
    }

    /// The whole pattern counts as group 0.
    pub(super) fn group_count(&self) -> usize {
        self.group_count
    }

    /// The text of each group, if the pattern matches the whole text.
    pub(super) fn groups<'a>(&self, text: &'a str) -> Option<Vec<&'a str>> {
        let width = text.len() + 1;
        let mut tried = vec![false; (self.steps.len() + 1) * width];
        let mut paths = vec![(0_usize, 0_usize, vec![0_usize; 2 * self.group_count])];
        while let Some((step, mut at, mut marks)) = paths.pop() {
            if std::mem::replace(&mut tried[step * width + at], true) {
                continue;
            }
            let mut offset = 1;
            match self.steps.get(step) {
                None if at == text.len() => {
                    return marks.chunks(2).map(|it| text.get(it[0]..it[1])).collect();
                }
                Some(Step::Class { ranges, is_negated }) => match text[at..].chars().next() {
                    Some(next) if ranges.iter().any(|it| it.contains(&next)) != *is_negated => {
                        at += next.len_utf8()
                    }
                    _ => continue,
                },
                Some(Step::Fork(first, second)) => {
                    paths.push((step.wrapping_add_signed(*second), at, marks.clone()));
                    offset = *first;
                }
                Some(Step::Jump(by)) => offset = *by,
                Some(Step::Mark(mark)) => marks[*mark] = at,
                Some(Step::Start) if at == 0 => {}
                Some(Step::End) if at == text.len() => {}
                _ => continue,
            }
            paths.push((step.wrapping_add_signed(offset), at, marks));
        }
        None
    }
}

impl PatternParser<'_> {
    fn group(&mut self) -> Option<Vec<Step>> {
        let mark = 2 * self.group_count;
        self.group_count += 1;
        Some([vec![Step::Mark(mark)], self.alternatives()?, vec![Step::Mark(mark + 1)]].concat())
    }

    fn alternatives(&mut self) -> Option<Vec<Step>> {
        let mut first = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            first.extend(self.repetition()?);
        }
        if !self.skip("|") {
            return Some(first);
        }
        let others = self.alternatives()?;
        let (fork, jump) =
            (Step::Fork(1, first.len() as isize + 2), Step::Jump(others.len() as isize + 1));
        Some([vec![fork], first, vec![jump], others].concat())
    }

    fn repetition(&mut self) -> Option<Vec<Step>> {
        let mut steps = self.atom()?;
        if !self.rest.starts_with(['*', '+', '?']) {
            return Some(steps);
        }
        let (operator, is_lazy) = (self.take()?, self.skip("?"));
        let fork =
            |more, less| if is_lazy { Step::Fork(less, more) } else { Step::Fork(more, less) };
        if operator != '?' {
            steps.push(fork(-(steps.len() as isize), 1));
        }
        if operator != '+' {
            steps.insert(0, fork(1, steps.len() as isize + 1));
        }
        Some(steps)
    }

    fn atom(&mut self) -> Option<Vec<Step>> {
        let step = match self.take()? {
            '(' => {
                let steps = if self.skip("?:") { self.alternatives() } else { self.group() };
                return steps.filter(|_| self.skip(")"));
            }
            '^' => Step::Start,
            '$' => Step::End,
            '.' => Step::Class { ranges: vec!['\n'..='\n'], is_negated: true },
            '[' => self.class()?,
            '\\' => Step::Class { ranges: self.escape()?, is_negated: false },
            '*' | '+' | '?' | '{' => return None,
            other => Step::Class { ranges: vec![other..=other], is_negated: false },
        };
        Some(vec![step])
    }

    fn class(&mut self) -> Option<Step> {
        let (is_negated, mut ranges) = (self.skip("^"), Vec::new());
        while ranges.is_empty() || !self.skip("]") {
            match self.take()? {
                '[' => return None,
                '&' if self.rest.starts_with('&') => return None,
                '\\' => ranges.extend(self.escape()?),
                first if !self.rest.starts_with("-]") && self.skip("-") => {
                    ranges
                        .push(first..=self.take().filter(|last| *last >= first && *last != '\\')?);
                }
                other => ranges.push(other..=other),
            }
        }
        Some(Step::Class { ranges, is_negated })
    }

    fn escape(&mut self) -> Option<Vec<RangeInclusive<char>>> {
        match self.take()? {
            'd' => Some(vec!['0'..='9']),
            'w' => Some(vec!['0'..='9', 'a'..='z', 'A'..='Z', '_'..='_']),
            's' => Some(vec![' '..=' ', '\t'..='\r']),
            other => (!other.is_alphanumeric()).then(|| vec![other..=other]),
        }
    }

    fn take(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }
}

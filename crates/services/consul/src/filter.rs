//! Filter expressions, such as `"v2" in Service.Tags and Node.Meta.rack != r1`. They are evaluated on the JSON of each record.

mod parse;
pub(crate) mod schema;

use std::sync::Arc;

use regex_lite::Regex;
use serde::Serialize;
use serde_json::Value;

use crate::json;

/// A parsed filter. The default keeps all records. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Filter(Option<Arc<Expression>>);

enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Match { path: Vec<Step>, test: Test, is_negated: bool },
}

/// One step from a record towards the selected value.
enum Step {
    /// A field. The JSON may leave it out if it has its type's zero value.
    Field(String),
    /// An entry of a map. An absent entry is empty, and passes no other test.
    Key(String),
    /// The objects in a list. The test, negated or not, must hold for one of them.
    Each,
}

enum Test {
    IsText(String),
    IsNumber(i64),
    IsFlag(bool),
    IsEmpty,
    Contains(String),
    Matches(Regex),
}

impl Filter {
    /// The error is a message for the client.
    pub(crate) fn parse(text: &str, record: schema::Kind) -> Result<Self, String> {
        Ok(Filter(Some(Arc::new(parse::expression(text, record)?))))
    }

    pub(crate) fn keeps_all(&self) -> bool {
        self.0.is_none()
    }

    /// The way through bytes compiles no second serializer for each type of record.
    pub(crate) fn keeps(&self, record: &impl Serialize) -> bool {
        self.0.as_ref().is_none_or(|it| it.holds_for_json(&json::encode(record)))
    }
}

impl Expression {
    fn holds_for_json(&self, record: &[u8]) -> bool {
        serde_json::from_slice::<Value>(record).is_ok_and(|record| self.holds(&record))
    }

    fn holds(&self, record: &Value) -> bool {
        match self {
            Expression::Any(parts) => parts.iter().any(|it| it.holds(record)),
            Expression::All(parts) => parts.iter().all(|it| it.holds(record)),
            Expression::Not(inner) => !inner.holds(record),
            Expression::Match { path, test, is_negated } => {
                test.holds_at(record, path, *is_negated)
            }
        }
    }
}

impl Test {
    fn holds_at(&self, value: &Value, path: &[Step], is_negated: bool) -> bool {
        let Some((step, rest)) = path.split_first() else { return self.holds(value) != is_negated };
        let below = |inner: &Value| self.holds_at(inner, rest, is_negated);
        match step {
            Step::Field(name) => below(&value[name]),
            Step::Key(name) => {
                value.get(name).map_or(matches!(self, Test::IsEmpty) != is_negated, below)
            }
            Step::Each => value.as_array().is_some_and(|all| all.iter().any(below)),
        }
    }

    fn holds(&self, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        match (self, value) {
            (Test::IsText(wanted), _) => text == wanted.as_str(),
            (Test::IsNumber(wanted), _) => value.as_i64().unwrap_or_default() == *wanted,
            (Test::IsFlag(wanted), _) => value.as_bool().unwrap_or_default() == *wanted,
            (Test::IsEmpty, Value::Array(all)) => all.is_empty(),
            (Test::IsEmpty, Value::Object(all)) => all.is_empty(),
            (Test::IsEmpty, _) => text.is_empty(),
            (Test::Contains(wanted), Value::Array(all)) => {
                all.iter().any(|it| it.as_str() == Some(wanted.as_str()))
            }
            (Test::Contains(wanted), Value::Object(all)) => all.contains_key(wanted),
            (Test::Contains(wanted), _) => text.contains(wanted.as_str()),
            (Test::Matches(pattern), _) => pattern.is_match(text),
        }
    }
}

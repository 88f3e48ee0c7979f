//! The methods, messages and enums of the `.proto` files, as static data. `quorate-codegen` generates the data.

/// The messages of a method.
pub(super) struct Signature {
    pub(super) service: &'static str,
    pub(super) name: &'static str,
    pub(super) input: &'static Message,
    pub(super) output: &'static Message,
}

pub(super) struct Message {
    /// In the order of their numbers.
    pub(super) fields: &'static [Field],
}

pub(super) struct Field {
    pub(super) number: u32,
    /// The name in the `.proto` file.
    pub(super) name: &'static str,
    /// The name in camel case.
    pub(super) json_name: &'static str,
    pub(super) kind: Kind,
    pub(super) label: Label,
}

/// The types that our messages use. The generator refuses all others.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Bool,
    Integer(Integer),
    Enum(&'static Enum),
    String,
    Bytes,
    Message(&'static Message),
}

#[derive(Clone, Copy)]
pub(super) enum Integer {
    I32,
    I64,
    U32,
    U64,
}

pub(super) struct Enum {
    pub(super) values: &'static [(&'static str, i32)],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    Single,
    Repeated,
    /// A member of the oneof with this name. An `optional` field is the only member of its own oneof.
    Oneof(&'static str),
}

impl Message {
    /// The field with this name in either spelling, and its index.
    pub(super) fn field(&self, name: &str) -> Option<(usize, &'static Field)> {
        let mut fields = self.fields.iter().enumerate();
        fields.find(|(_, field)| field.json_name == name || field.name == name)
    }
}

impl Field {
    /// Whether a value of zero or of no bytes is left out, both in protobuf and in JSON.
    pub(super) fn omits_default(&self) -> bool {
        self.label == Label::Single && !matches!(self.kind, Kind::Message(_))
    }
}

impl Kind {
    /// Whether a value is a varint. All other values are delimited by their length.
    pub(super) fn is_varint(self) -> bool {
        matches!(self, Kind::Bool | Kind::Integer(_) | Kind::Enum(_))
    }
}

include!("generated/table.rs");

//! The requests and responses. Structs and fields have the names of Kafka's protocol guide.
//!
//! A field is declared once, for both directions:
//!
//! | declaration | meaning |
//! |---|---|
//! | `acks: i16` | in every version of its struct |
//! | `offset: i64 [5..] = -1` | from version 5; older versions omit it, and decode it as -1 |
//! | `rack: Option<String>` | may be null |
//! | `name: Option<String> [0.., null 12..]` | may be null from version 12; older versions encode `None` as empty |
//! | `leader: Leader [10.., tag 0]` | a tagged field, sent unless it has its default; declare these in the order of their tags |

/// Declares structs with their defaults and their encoding.
macro_rules! structs {
    ($(
        $(#[$doc:meta])*
        $name:ident {$(
            $(#[$field_doc:meta])*
            $field:ident: $type:ty $([$versions:pat $(, null $nullable:pat)? $(, tag $tag:literal)?])? $(= $default:expr)?,
        )*}
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {$(
            $(#[$field_doc])*
            #[doc = concat!("In versions `", first!($(stringify!($versions),)? "0..",), "`.")]
            $(#[doc = concat!("The default is `", stringify!($default), "`.")])?
            pub $field: $type,
        )*}

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: first!($($default,)? Default::default(),),)* }
            }
        }

        impl $crate::codec::Field for $name {
            fn read(reader: &mut $crate::codec::Reader) -> Result<Self, $crate::DecodeError> {
                let mut this = Self::default();
                $(read_field!(reader, this.$field $(, $versions $(, null $nullable)? $(, tag $tag)?)?);)*
                for _ in 0..reader.tag_count()? {
                    let _tagged = reader.tagged()?;
                    $($(read_tagged!(reader, _tagged, this.$field, $versions $(, $tag)?);)?)*
                }
                Ok(this)
            }

            fn write(&self, writer: &mut $crate::codec::Writer) {
                $(write_field!(writer, self.$field $(, $versions $(, null $nullable)? $(, tag $tag)?)?);)*
                let _tags = writer.begin_tags();
                $($(write_tagged!(writer, _tags, self.$field, $versions $(, $tag)?);)?)*
            }
        }
    )*};
}

/// Lets a struct be null. A byte before it says whether it is.
macro_rules! nullable_struct {
    ($name:ident) => {
        impl $crate::codec::Field for Option<$name> {
            fn read(reader: &mut $crate::codec::Reader) -> Result<Self, $crate::DecodeError> {
                let marker: i8 = $crate::codec::Field::read(reader)?;
                (marker >= 0).then(|| <$name as $crate::codec::Field>::read(reader)).transpose()
            }

            fn write(&self, writer: &mut $crate::codec::Writer) {
                let marker: i8 = if self.is_some() { 1 } else { -1 };
                $crate::codec::Field::write(&marker, writer);
                self.iter().for_each(|value| $crate::codec::Field::write(value, writer));
            }
        }
    };
}

macro_rules! first {
    ($first:expr, $($rest:expr,)*) => {
        $first
    };
}

macro_rules! read_field {
    ($reader:ident, $place:expr) => {
        $place = $crate::codec::Field::read($reader)?
    };
    ($reader:ident, $place:expr, $versions:pat) => {
        if matches!($reader.version, $versions) {
            read_field!($reader, $place);
        }
    };
    ($reader:ident, $place:expr, $versions:pat, null $nullable:pat) => {
        if matches!($reader.version, $nullable) {
            read_field!($reader, $place, $versions);
        } else if matches!($reader.version, $versions) {
            $place = Some($crate::codec::Field::read($reader)?);
        }
    };
    ($reader:ident, $place:expr, $versions:pat, tag $tag:literal) => {};
}

macro_rules! read_tagged {
    ($reader:ident, $tagged:ident, $place:expr, $versions:pat) => {};
    ($reader:ident, $tagged:ident, $place:expr, $versions:pat, $tag:literal) => {
        if $tagged.0 == $tag && matches!($reader.version, $versions) {
            $place = $reader.read_inside($tagged.1)?;
            continue;
        }
    };
}

macro_rules! write_field {
    ($writer:ident, $value:expr) => {
        $crate::codec::Field::write(&$value, $writer)
    };
    ($writer:ident, $value:expr, $versions:pat) => {
        if matches!($writer.version, $versions) {
            write_field!($writer, $value);
        }
    };
    ($writer:ident, $value:expr, $versions:pat, null $nullable:pat) => {
        if matches!($writer.version, $nullable) || $value.is_some() {
            write_field!($writer, $value, $versions);
        } else if matches!($writer.version, $versions) {
            write_field!($writer, $value.clone().unwrap_or_default());
        }
    };
    ($writer:ident, $value:expr, $versions:pat, tag $tag:literal) => {};
}

macro_rules! write_tagged {
    ($writer:ident, $tags:ident, $this:tt.$field:ident, $versions:pat) => {};
    ($writer:ident, $tags:ident, $this:tt.$field:ident, $versions:pat, $tag:literal) => {
        if matches!($writer.version, $versions) && $this.$field != Self::default().$field {
            $writer.tagged($tags, $tag, &$this.$field);
        }
    };
}

mod cluster;
mod copies;
mod groups;
mod newer_groups;
mod offsets;
mod placement;
mod quorum;
mod records;
mod topic_pages;
mod topics;
mod transactions;
mod users;

pub use cluster::*;
pub use copies::*;
pub use groups::*;
pub use newer_groups::*;
pub use offsets::*;
pub use placement::*;
pub use quorum::*;
pub use records::*;
pub use topic_pages::*;
pub use topics::*;
pub use transactions::*;
pub use users::*;

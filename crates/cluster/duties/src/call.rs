//! A call is a request whose type names its reply. Each keyspace declares its own calls with [`calls!`](crate::calls).
//!
//! A call travels to the event loop as a [`CallPayload`], so the channel knows no keyspace. There the
//! [table](crate::table) finds its handler. A call with a number travels to [another member](crate::peers) as a protocol buffer.

use std::any::{Any, TypeId};
use std::fmt;

use crate::service::{NodeResponse, RequestBody};

/// What each call declares, wherever its handler runs.
pub trait Signature: Send + 'static {
    /// The node's answer.
    type Reply: Send + 'static;

    /// The name of the call's type.
    const NAME: &str;
    /// The calls that were declared together with this one. A node handles all of them, or none.
    const SERVICE: &[&str];
}

/// A call that an event loop takes.
pub trait Call: Signature + Into<RequestBody> {
    /// The response that carries a reply to this call.
    fn answer(reply: Self::Reply) -> NodeResponse;
}

/// A call or a reply of any type.
pub struct CallPayload(Box<dyn Value>);

trait Value: Any + fmt::Debug + Send + Sync {
    fn duplicate(&self) -> Box<dyn Value>;
    fn equals(&self, other: &dyn Any) -> bool;
}

/// Declares the calls of a service: a struct for each, and its reply behind the arrow.
///
/// ```text
/// calls! {
///     /// Adds an amount to a counter.
///     Add(u64) -> Result<u64, Error>;
///     /// Goes first under overload.
///     Probe -> (), urgent;
///     /// Goes first if the function says so of the call.
///     Reset(Reason) -> (), urgent if |it| it.0 == Reason::Overflow;
/// }
/// ```
///
/// A service of [peer calls](crate::peers::PeerCall) gives each call its number on the wire.
///
/// ```text
/// calls! {
///     /// Reads a member's counter. Its handler runs in the process.
///     pub(crate) ReadCounter = 400 {
///         #[prost(string, tag = "401")]
///         name: String,
///     } -> CounterReply;
///     /// Is a call to an event loop too, so the process only forwards it.
///     pub CountCounters = 402 {} -> Count, in_loop;
/// }
/// ```
#[macro_export]
macro_rules! calls {
    (@struct $(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }
    };
    (@struct $(#[$doc:meta])* $name:ident $(($type:ty))?) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name $((pub $type))?;
    };
    (@is_urgent $call:ident: $name:ident) => { false };
    (@is_urgent $call:ident: $name:ident urgent) => { true };
    (@is_urgent $call:ident: $name:ident urgent $test:expr) => { ($test as fn(&$name) -> bool)(&$call) };
    (@signature $name:ident -> $reply:ty, $service:expr) => {
        impl $crate::call::Signature for $name {
            type Reply = $reply;
            const NAME: &str = stringify!($name);
            const SERVICE: &[&str] = $service;
        }
    };
    (@peer $name:ident -> $reply:ty, $service:expr,) => { $crate::calls!(@signature $name -> $reply, $service); };
    (@peer $name:ident -> $reply:ty, $service:expr, in_loop) => { $crate::calls!(@impl $name -> $reply, $service,); };
    // Without `inline(never)`, each caller's crate would compile `Debug`, `Clone` and `Eq` of both types again.
    (@impl $name:ident -> $reply:ty, $service:expr, $($urgency:tt)*) => {
        impl From<$name> for $crate::service::RequestBody {
            #[inline(never)]
            fn from(call: $name) -> Self {
                let is_urgent = $crate::calls!(@is_urgent call: $name $($urgency)*);
                Self { call: $crate::call::CallPayload::new(call), is_urgent }
            }
        }

        $crate::calls!(@signature $name -> $reply, $service);

        impl $crate::Call for $name {
            #[inline(never)]
            fn answer(reply: $reply) -> $crate::service::NodeResponse {
                $crate::service::NodeResponse::Reply($crate::call::CallPayload::new(reply))
            }
        }
    };
    (impl $name:ident -> $reply:ty) => {
        $crate::calls!(@impl $name -> $reply, &[stringify!($name)],);
    };
    ($($(#[$doc:meta])+ $vis:vis $name:ident = $number:literal { $($fields:tt)* } -> $reply:ty $(, $in_loop:ident)?;)+) => {
        $(
            $(#[$doc])*
            #[derive(::prost::Message)]
            $vis struct $name { $($fields)* }

            impl $crate::peers::PeerCall for $name {
                const NUMBER: u32 = $number;
            }
        )+
        const _: () = {
            const NAMES: &[&str] = &[$(stringify!($name)),+];
            $($crate::calls!(@peer $name -> $reply, NAMES, $($in_loop)?);)+
        };
    };
    ($(
        $(#[$doc:meta])+ $name:ident $({ $($fields:tt)* })? $(($type:ty))? -> $reply:ty $(, $urgent:ident $(if $test:expr)?)?;
    )*) => {
        $($crate::calls!(@struct $(#[$doc])* $name $({ $($fields)* })? $(($type))?);)*
        const _: () = {
            const NAMES: &[&str] = &[$(stringify!($name)),*];
            $($crate::calls!(@impl $name -> $reply, NAMES, $($urgent $($test)?)?);)*
        };
    };
}

impl CallPayload {
    /// Hides the type of a value.
    pub fn new(value: impl Any + Clone + fmt::Debug + Eq + Send + Sync) -> Self {
        CallPayload(Box::new(value))
    }

    /// The value, if it has this type.
    #[inline]
    pub fn get<T: Any>(&self) -> Option<&T> {
        <dyn Any>::downcast_ref(&*self.0)
    }

    #[inline]
    pub(crate) fn value_type(&self) -> TypeId {
        <dyn Any>::type_id(&*self.0)
    }

    /// Takes the value out, if it has this type.
    #[inline]
    pub fn take<T: Any>(self) -> Option<T> {
        (self.0 as Box<dyn Any>).downcast().ok().map(|value| *value)
    }
}

impl<T: Any + Clone + fmt::Debug + Eq + Send + Sync> Value for T {
    fn duplicate(&self) -> Box<dyn Value> {
        Box::new(self.clone())
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

impl Clone for CallPayload {
    fn clone(&self) -> Self {
        CallPayload(self.0.duplicate())
    }
}

impl PartialEq for CallPayload {
    fn eq(&self, other: &Self) -> bool {
        self.0.equals(&*other.0)
    }
}

impl Eq for CallPayload {}

impl fmt::Debug for CallPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

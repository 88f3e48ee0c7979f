//! RESP, the protocol of Redis, in its versions 2 and 3.

pub(crate) mod encoded;
pub(crate) mod inline;
pub(crate) mod request;
pub(crate) mod value;

//! A client API's part in the console, the page at `/` that shows the cluster and its data.
//!
//! Each client API shows its own data as a [`DataView`], with its own permission checks. `files` serves the page, whose files
//! are in `page/`. [`samples`] lists the requests that this node has sampled. `quorate-admin-service` answers the page's calls.

pub(crate) mod files;
pub mod samples;

use std::fmt::Debug;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::origin::CredentialLabel;
use quorate_kv::auth::Principal;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// How many items a page of a list has.
pub const PAGE_ITEMS: usize = 50;

/// What [`DataView::answer`] returns.
pub type Answering<'a> = Pin<Box<dyn Future<Output = Result<Value, Refusal>> + Send + 'a>>;

/// A read-only view of the data of one client API. Its calls are at `/console/api/NAME/CALL`.
pub trait DataView: Debug + Send + Sync {
    /// Its name in paths.
    fn name(&self) -> &'static str;

    /// Whether its calls fail while the node has no leader.
    fn needs_leader(&self) -> bool {
        true
    }

    /// Whether every node has this view, and shows the same data in the JSON gateway. A report does not list such a view, and a
    /// check for DNS rebinding would protect nothing.
    fn is_built_in(&self) -> bool {
        false
    }

    /// Whether a page from another member's client URL may make this call, because only this node has the answer.
    fn is_open_to_members(&self, _call: &str) -> bool {
        false
    }

    /// Whether a page of any origin may make this call. Such a call must reveal no key and no value.
    fn is_open_to_other_origins(&self, _call: &str) -> bool {
        false
    }

    /// Answers a call, if its user may read the same data with a client of the API.
    fn answer(&self, request: ViewRequest) -> Answering<'_>;
}

/// One call of a [`DataView`].
pub struct ViewRequest {
    /// The last part of its path.
    pub call: String,
    /// Its JSON.
    pub body: Bytes,
    /// The user of its token or certificate.
    pub user: Option<Principal>,
    /// The certificate that logs the call in. A call with a token has none.
    pub certificate: Option<Arc<CertificateNames>>,
    /// The browser's address.
    pub caller: SocketAddr,
    /// Names the call's token or certificate.
    pub credential: CredentialLabel,
}

/// Why a call has no answer. No call changes anything, so each may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The request is malformed.
    #[error("{0}")]
    Invalid(String),
    /// There is no such call.
    #[error("this node has no such call of the console")]
    UnknownCall,
    /// The user lacks a login or a permission.
    #[error("{0}")]
    Denied(String),
    /// The data cannot be read now.
    #[error("{0}")]
    Unavailable(String),
    /// The API has its own code and text for the error.
    #[error(transparent)]
    Status(#[from] tonic::Status),
}

/// Parses the JSON of a call.
///
/// # Errors
/// [`Refusal::Invalid`], which says what is wrong.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| Refusal::Invalid(format!("the request is malformed: {error}")))
}

/// A duration as the page reads it.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

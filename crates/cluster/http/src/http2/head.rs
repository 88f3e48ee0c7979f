//! The head of a request (RFC 9113, sections 8.2 and 8.3). A call reads it where it was decoded, without a map.

use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Request, Uri, Version, header};

/// A longer buffer is not kept for the next head.
const KEPT_BYTES_MAX: usize = 8 << 10;

/// The fields of one block of headers.
#[derive(Debug, Default)]
pub(super) struct HeaderFields {
    /// Their names and values, one after the other.
    pub(super) text: Vec<u8>,
    /// Where each field begins in the text, where its value begins, and where it ends.
    bounds: Vec<[usize; 3]>,
    is_malformed: bool,
}

/// The head of a request that is well formed.
#[derive(Debug)]
pub struct RequestHead<'a> {
    fields: &'a HeaderFields,
    pseudo_fields: usize,
    pub(super) method: &'a [u8],
    scheme: &'a [u8],
    authority: Option<&'a [u8]>,
    /// The path with the query.
    target: &'a str,
    /// The header `content-type`.
    pub(crate) content_type: Option<&'a [u8]>,
    pub(super) content_length: Option<u64>,
}

impl HeaderFields {
    pub(super) fn clear(&mut self) {
        if self.text.capacity() + size_of_val(self.bounds.as_slice()) > KEPT_BYTES_MAX {
            *self = HeaderFields::default();
        }
        self.text.clear();
        self.bounds.clear();
        self.is_malformed = false;
    }

    pub(super) fn count(&self) -> usize {
        self.bounds.len()
    }

    /// Makes a field of the text since the last one. Its value begins at `value_at`.
    pub(super) fn end_field(&mut self, value_at: usize, is_well_formed: bool) {
        let start = self.bounds.last().map_or(0, |[.., end]| *end);
        self.bounds.push([start, value_at, self.text.len()]);
        self.is_malformed |= !is_well_formed;
    }

    /// The names and values, without the first `skipped`.
    #[inline]
    pub(super) fn after(&self, skipped: usize) -> impl Iterator<Item = (&[u8], &[u8])> {
        let field =
            |&[name, value, end]: &[usize; 3]| (&self.text[name..value], &self.text[value..end]);
        self.bounds[skipped..].iter().map(field)
    }

    /// Whether the fields may end a request.
    pub(super) fn are_trailers(&self) -> bool {
        !self.is_malformed && self.after(0).all(|(name, _)| !name.starts_with(b":"))
    }
}

impl<'a> RequestHead<'a> {
    /// Returns `None` if the request is malformed.
    pub(super) fn parse(fields: &'a HeaderFields) -> Option<Self> {
        if fields.is_malformed {
            return None;
        }
        let [mut method, mut scheme, mut authority, mut target] = [None; 4];
        let mut pseudo_fields = 0;
        for (name, value) in fields.after(0).take_while(|(name, _)| name.starts_with(b":")) {
            let known = match name {
                b":method" => &mut method,
                b":scheme" => &mut scheme,
                b":authority" => &mut authority,
                b":path" => &mut target,
                _ => return None,
            };
            if known.replace(value).is_some() {
                return None;
            }
            pseudo_fields += 1;
        }
        let (mut content_type, mut content_length) = (None, None);
        for (name, value) in fields.after(pseudo_fields) {
            match name {
                b"content-type" => content_type = content_type.or(Some(value)),
                b"content-length" => {
                    let length = str::from_utf8(value).ok()?.parse().ok()?;
                    if content_length.replace(length).is_some_and(|other| other != length) {
                        return None;
                    }
                }
                b"te" if value != b"trailers" => return None,
                _ if name.starts_with(b":") || is_of_http1(name) => return None,
                _ => {}
            }
        }
        let target = str::from_utf8(target?).ok().filter(|target| !target.is_empty())?;
        let (method, scheme) = (method?, scheme?);
        Some(RequestHead {
            fields,
            pseudo_fields,
            method,
            scheme,
            authority,
            target,
            content_type,
            content_length,
        })
    }

    /// The path, without the query.
    #[inline]
    pub fn path(&self) -> &'a str {
        self.target.split_once('?').map_or(self.target, |(path, _)| path)
    }

    /// The names and values of the headers.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.fields.after(self.pseudo_fields)
    }

    /// About how much memory the result of [`RequestHead::to_parts`] takes, in bytes.
    pub(crate) fn parts_bytes(&self) -> usize {
        const MAP_ENTRY_BYTES: usize = 128;
        self.fields.text.len() + self.fields.count() * MAP_ENTRY_BYTES
    }

    /// The head in the types that HTTP/1.1 has too. Clients put any text into `:authority`, such as the path of a socket. One
    /// that no URI can hold becomes the header `host`, which is text.
    ///
    /// # Errors
    /// If the method or the URI is not valid, or there are more headers than a map can hold.
    pub(crate) fn to_parts(&self) -> Result<Parts, http::Error> {
        let mut uri = Uri::builder().path_and_query(self.target);
        let mut host = None;
        if let Some(text) = self.authority {
            match Authority::try_from(text) {
                Ok(authority) => uri = uri.scheme(self.scheme).authority(authority),
                Err(_) => host = Some(HeaderValue::from_bytes(text)?),
            }
        }
        let request =
            Request::builder().version(Version::HTTP_2).method(self.method).uri(uri.build()?);
        let request =
            self.headers().fold(request, |request, (name, value)| request.header(name, value));
        let mut parts = request.body(())?.into_parts().0;
        if let Some(host) = host {
            parts.headers.try_insert(header::HOST, host)?;
        }
        Ok(parts)
    }
}

/// Whether a name is a token in lower case, and a value has no control characters.
pub(super) fn is_well_formed(name: &[u8], value: &[u8]) -> bool {
    let token = name.strip_prefix(b":").unwrap_or(name);
    let is_of_token = |byte: &u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.!#$%&'*+^`|~".contains(byte)
    };
    let is_of_value = |byte: &u8| !byte.is_ascii_control() || *byte == b'\t';
    !token.is_empty() && token.iter().all(is_of_token) && value.iter().all(is_of_value)
}

/// Whether a header is about an HTTP/1.1 connection. HTTP/2 forbids those.
pub(super) fn is_of_http1(name: &[u8]) -> bool {
    matches!(
        name,
        b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding" | b"upgrade"
    )
}

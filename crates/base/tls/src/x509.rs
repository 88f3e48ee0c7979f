//! Reads certificates: their names, when they are valid, and the parts that [`legacy`](crate::legacy) checks.
//!
//! Anything that RFC 5280 does not allow is read as `None`.

use std::time::SystemTime;

use der::asn1::{AnyRef, BitStringRef, GeneralizedTime, UtcTime};
use der::{Decode, Reader, SliceReader, Tag, TagNumber, Tagged};

const VERSION: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N0 };
pub(crate) const PUBLIC_HALF: Tag =
    Tag::ContextSpecific { constructed: true, number: TagNumber::N1 };
const EXTENSIONS: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber::N3 };

/// 2.5.4.3, encoded.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// 2.5.29.19 and 2.5.29.37, encoded.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
/// 2.5.29.17, encoded, and the tag of a URI among those names.
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const URI: Tag = Tag::ContextSpecific { constructed: false, number: TagNumber::N6 };
/// 2.5.29.15, encoded, and the bit `keyCertSign` in the first byte of its flags.
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
const SIGNS_CERTIFICATES: u8 = 0x04;
/// The key usage, and 2.5.29.18: the issuer's alternative names. They may be critical, and [`Parts`] does not need them.
const KNOWN_AND_UNREAD: [&[u8]; 2] = [KEY_USAGE, &[0x55, 0x1d, 0x12]];

/// The parts of a certificate. Names and algorithms lack their DER header, as in [`TrustAnchor`].
///
/// [`TrustAnchor`]: tokio_rustls::rustls::pki_types::TrustAnchor
#[derive(Debug)]
pub(crate) struct Parts<'a> {
    /// The part that is signed, with its header.
    pub(crate) signed: &'a [u8],
    /// 1 or 3.
    pub(crate) version: u8,
    pub(crate) issuer: &'a [u8],
    pub(crate) not_before: SystemTime,
    pub(crate) not_after: SystemTime,
    pub(crate) subject: &'a [u8],
    /// The algorithm and the key, with their header and without.
    pub(crate) public_key_der: &'a [u8],
    pub(crate) public_key: &'a [u8],
    /// Whether it may sign other certificates.
    pub(crate) is_authority: bool,
    /// The purposes that it may be used for; none if it does not limit them.
    pub(crate) purposes: Option<Vec<&'a [u8]>>,
    alternative_names: &'a [u8],
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
}

/// Reads a certificate. Returns `None` if it has an unknown critical extension.
pub(crate) fn parts(certificate: &[u8]) -> Option<Parts<'_>> {
    let mut whole = sequence(certificate)?;
    let signed = whole.tlv_bytes().ok()?;
    let algorithm = take(&mut whole, Tag::Sequence)?;
    let signature = take_bits(&mut whole)?;
    let mut fields = sequence(signed)?;
    let version = match fields.peek_tag().ok()? {
        VERSION => (u8::from_der(take(&mut fields, VERSION)?) == Ok(2)).then_some(3)?,
        _ => 1,
    };
    let _serial = take(&mut fields, Tag::Integer)?;
    // RFC 5280, section 4.1.1.2.
    if take(&mut fields, Tag::Sequence)? != algorithm || !whole.is_finished() {
        return None;
    }
    let issuer = take(&mut fields, Tag::Sequence)?;
    let mut validity = enter(&mut fields, Tag::Sequence)?;
    let (not_before, not_after) = (take_time(&mut validity)?, take_time(&mut validity)?);
    let subject = take(&mut fields, Tag::Sequence)?;
    let public_key_der = fields.clone().tlv_bytes().ok()?;
    let public_key = take(&mut fields, Tag::Sequence)?;
    let mut parts = Parts {
        signed,
        version,
        issuer,
        not_before,
        not_after,
        subject,
        public_key_der,
        public_key,
        is_authority: false,
        purposes: None,
        alternative_names: &[],
        algorithm,
        signature,
    };
    while !fields.is_finished() {
        let field = AnyRef::decode(&mut fields).ok()?;
        if field.tag() == EXTENSIONS {
            parts.take_extensions(sequence(field.value())?)?;
        }
    }
    Some(parts)
}

impl<'a> Parts<'a> {
    fn take_extensions(&mut self, mut extensions: SliceReader<'a>) -> Option<()> {
        while !extensions.is_finished() {
            let (name, is_critical, value) = take_extension(&mut extensions)?;
            match name {
                BASIC_CONSTRAINTS => self.is_authority = take_flag(&mut sequence(value)?)?,
                ALTERNATIVE_NAMES => self.alternative_names = value,
                EXTENDED_KEY_USAGE => {
                    let mut list = sequence(value)?;
                    let purposes = std::iter::from_fn(|| take(&mut list, Tag::ObjectIdentifier));
                    self.purposes = Some(purposes.collect());
                }
                _ if is_critical && !KNOWN_AND_UNREAD.contains(&name) => return None,
                _ => {}
            }
        }
        Some(())
    }
}

/// Whether a certificate says that its key must not sign certificates (RFC 5280, sections 4.2.1.3 and 4.2.1.9). One without
/// these extensions says nothing, as the authorities of older tools do.
pub(crate) fn forbids_signing(certificate: &[u8]) -> bool {
    let is_authority = |value| take_flag(&mut sequence(value)?);
    let signs = |value| {
        let flags = BitStringRef::from_der(value).ok()?.raw_bytes();
        Some(flags.first()? & SIGNS_CERTIFICATES != 0)
    };
    extension(certificate, BASIC_CONSTRAINTS).is_some_and(|it| is_authority(it) != Some(true))
        || extension(certificate, KEY_USAGE).is_some_and(|it| signs(it) != Some(true))
}

/// The value of an extension. Unlike [`parts`], it passes over unknown critical ones, such as an authority's name constraints.
fn extension<'a>(certificate: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    let mut fields = from_serial(certificate)?;
    let field = std::iter::from_fn(|| AnyRef::decode(&mut fields).ok())
        .find(|it| it.tag() == EXTENSIONS)?;
    let mut extensions = sequence(field.value())?;
    std::iter::from_fn(|| take_extension(&mut extensions))
        .find_map(|(name, _, value)| (name == wanted).then_some(value))
}

/// The secret number of an ECDSA key that lacks its public half (RFC 5208, RFC 5915); none for any other key.
pub(crate) fn secret_alone(private_key: &[u8]) -> Option<&[u8]> {
    let mut fields = sequence(private_key)?;
    match u8::decode(&mut fields).ok()? {
        0 => {
            let _algorithm = take(&mut fields, Tag::Sequence)?;
            secret_alone(take(&mut fields, Tag::OctetString)?)
        }
        1 => {
            let secret = take(&mut fields, Tag::OctetString)?;
            let mut rest = std::iter::from_fn(|| AnyRef::decode(&mut fields).ok());
            rest.all(|field| field.tag() != PUBLIC_HALF).then_some(secret)
        }
        _ => None,
    }
}

/// The algorithm of a public key, without its header, and its bits.
pub(crate) fn algorithm_and_bits(public_key: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = SliceReader::new(public_key).ok()?;
    Some((take(&mut fields, Tag::Sequence)?, take_bits(&mut fields)?))
}

/// The common name of a certificate's subject: the last one, as etcd has it, if there are several.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, mut subject) = validity_and_subject(certificate)?;
    let mut name = None;
    while !subject.is_finished() {
        let mut attributes = enter(&mut subject, Tag::Set)?;
        while !attributes.is_finished() {
            let mut attribute = enter(&mut attributes, Tag::Sequence)?;
            if take(&mut attribute, Tag::ObjectIdentifier)? == COMMON_NAME {
                name = AnyRef::decode(&mut attribute).ok();
            }
        }
    }
    let name = name.filter(|name| {
        matches!(name.tag(), Tag::Utf8String | Tag::PrintableString | Tag::Ia5String)
    })?;
    std::str::from_utf8(name.value()).ok().filter(|name| !name.is_empty()).map(String::from)
}

/// When a certificate ends.
pub(crate) fn not_after(certificate: &[u8]) -> Option<SystemTime> {
    let (mut validity, _) = validity_and_subject(certificate)?;
    let _not_before = validity.tlv_bytes().ok()?;
    take_time(&mut validity)
}

/// The serial number of a certificate.
pub(crate) fn serial(certificate: &[u8]) -> Option<&[u8]> {
    take(&mut from_serial(certificate)?, Tag::Integer)
}

/// The serial number of a certificate, and the name of its issuer.
pub(crate) fn serial_and_issuer(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut fields = from_serial(certificate)?;
    let serial = take(&mut fields, Tag::Integer)?;
    let _algorithm = take(&mut fields, Tag::Sequence)?;
    Some((serial, take(&mut fields, Tag::Sequence)?))
}

/// The URIs among a certificate's alternative names.
pub(crate) fn uris(certificate: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut names, mut uris) = (sequence(parts(certificate)?.alternative_names)?, Vec::new());
    while !names.is_finished() {
        let name = AnyRef::decode(&mut names).ok()?;
        uris.extend((name.tag() == URI).then(|| name.value()));
    }
    Some(uris)
}

/// The serial numbers in a revocation list.
pub(crate) fn revoked_serials(list: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = enter(&mut sequence(list)?, Tag::Sequence)?;
    if fields.peek_tag() == Ok(Tag::Integer) {
        let _version = take(&mut fields, Tag::Integer)?;
    }
    let _algorithm = take(&mut fields, Tag::Sequence)?;
    let _issuer = take(&mut fields, Tag::Sequence)?;
    let _this_update = take_time(&mut fields)?;
    let mut serials = Vec::new();
    // Of the optional fields, only the revoked certificates are a sequence.
    while !fields.is_finished() {
        let field = AnyRef::decode(&mut fields).ok()?;
        let mut entries = SliceReader::new(field.value()).ok()?;
        while field.tag() == Tag::Sequence && !entries.is_finished() {
            serials.push(take(&mut enter(&mut entries, Tag::Sequence)?, Tag::Integer)?);
        }
    }
    Some(serials)
}

/// The fields of a certificate from its serial number on.
fn from_serial(certificate: &[u8]) -> Option<SliceReader<'_>> {
    let mut fields = enter(&mut sequence(certificate)?, Tag::Sequence)?;
    if fields.peek_tag() == Ok(VERSION) {
        take(&mut fields, VERSION)?;
    }
    Some(fields)
}

pub(crate) fn validity_and_subject(
    certificate: &[u8],
) -> Option<(SliceReader<'_>, SliceReader<'_>)> {
    let mut fields = from_serial(certificate)?;
    let _serial = take(&mut fields, Tag::Integer)?;
    let _algorithm = take(&mut fields, Tag::Sequence)?;
    let _issuer = take(&mut fields, Tag::Sequence)?;
    Some((enter(&mut fields, Tag::Sequence)?, enter(&mut fields, Tag::Sequence)?))
}

/// The fields of a sequence that fills all of `bytes`.
fn sequence(bytes: &[u8]) -> Option<SliceReader<'_>> {
    let mut reader = SliceReader::new(bytes).ok()?;
    enter(&mut reader, Tag::Sequence).filter(|_| reader.is_finished())
}

/// The fields of the next element, which must have this tag.
pub(crate) fn enter<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> Option<SliceReader<'a>> {
    SliceReader::new(take(reader, tag)?).ok()
}

/// The content of the next element, which must have this tag.
pub(crate) fn take<'a>(reader: &mut SliceReader<'a>, tag: Tag) -> Option<&'a [u8]> {
    AnyRef::decode(reader).ok().filter(|element| element.tag() == tag).map(AnyRef::value)
}

/// The name of the next extension, whether it is critical, and its value.
fn take_extension<'a>(reader: &mut SliceReader<'a>) -> Option<(&'a [u8], bool, &'a [u8])> {
    let mut extension = enter(reader, Tag::Sequence)?;
    let name = take(&mut extension, Tag::ObjectIdentifier)?;
    Some((name, take_flag(&mut extension)?, take(&mut extension, Tag::OctetString)?))
}

/// A `BOOLEAN DEFAULT FALSE`. Any value but 0 is true, as in BER.
fn take_flag(reader: &mut SliceReader<'_>) -> Option<bool> {
    Some(reader.peek_tag() == Ok(Tag::Boolean) && take(reader, Tag::Boolean)? != [0])
}

/// A bit string of whole bytes.
fn take_bits<'a>(reader: &mut SliceReader<'a>) -> Option<&'a [u8]> {
    BitStringRef::decode(reader).ok()?.as_bytes()
}

fn take_time(reader: &mut SliceReader<'_>) -> Option<SystemTime> {
    Some(match reader.peek_tag().ok()? {
        Tag::UtcTime => UtcTime::decode(reader).ok()?.to_system_time(),
        _ => GeneralizedTime::decode(reader).ok()?.to_system_time(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(names: &[&str], ends: (i32, u8, u8)) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "people");
        for name in names {
            params.distinguished_name.push(DnType::CommonName, *name);
        }
        params.not_after = date_time_ymd(ends.0, ends.1, ends.2);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn a_certificate_says_whom_it_names() {
        assert_eq!(common_name(&certificate(&["ada"], (2030, 1, 1))).as_deref(), Some("ada"));
        assert_eq!(common_name(&certificate(&["Ä d"], (2030, 1, 1))).as_deref(), Some("Ä d"));
        assert_eq!(common_name(&certificate(&[], (2030, 1, 1))), None);
        assert_eq!(common_name(&certificate(&[""], (2030, 1, 1))), None);
    }

    #[test]
    fn a_certificate_says_when_it_ends() {
        for (date, seconds) in [
            ((1970, 1, 2), 86_400),
            ((2000, 3, 1), 951_868_800),
            ((2024, 2, 29), 1_709_164_800),
            ((2049, 12, 31), 2_524_521_600),
            // From 2050 on the time is written in the longer form.
            ((2100, 3, 1), 4_107_542_400),
        ] {
            let ends = not_after(&certificate(&["ada"], date));
            assert_eq!(ends, Some(UNIX_EPOCH + Duration::from_secs(seconds)), "{date:?}");
        }
    }

    #[test]
    fn no_part_of_a_certificate_and_no_changed_byte_is_more_than_nothing() {
        let whole = certificate(&["ada"], (2030, 1, 1));
        for cut in 0..whole.len() {
            assert_eq!(common_name(&whole[..cut]), None, "{cut}");
            assert!(parts(&whole[..cut]).is_none(), "{cut}");
        }
        for at in 0..whole.len() {
            for change in [0x80, 0xff, 0x01] {
                let mut changed = whole.clone();
                changed[at] ^= change;
                // Only that it ends in an answer is claimed here.
                let _ = (common_name(&changed), not_after(&changed), parts(&changed).is_some());
                let _ = forbids_signing(&changed);
            }
        }
    }
}

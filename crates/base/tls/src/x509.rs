//! Reads certificates: their names, when they are valid, and the parts that [`legacy`](crate::legacy) checks.
//!
//! Anything that RFC 5280 does not allow is read as `None`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
pub(crate) const PUBLIC_HALF: u8 = 0xa1;
const EXTENSIONS: u8 = 0xa3;
const OBJECT_ID: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const IA5_STRING: u8 = 0x16;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// 2.5.4.3, encoded.
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// 2.5.29.19 and 2.5.29.37, encoded.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
/// 2.5.29.15, 2.5.29.17 and 2.5.29.18: key usage and alternative names. They may be critical, and are not needed here.
const KNOWN_AND_UNREAD: [&[u8]; 3] =
    [&[0x55, 0x1d, 0x0f], &[0x55, 0x1d, 0x11], &[0x55, 0x1d, 0x12]];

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
    pub(crate) algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
}

/// Reads a certificate. Returns `None` if it has an unknown critical extension.
pub(crate) fn parts(certificate: &[u8]) -> Option<Parts<'_>> {
    let mut outer = Reader(certificate);
    let mut whole = Reader(outer.take(SEQUENCE)?);
    let (signed, content) = whole.take_whole(SEQUENCE)?;
    let algorithm = whole.take(SEQUENCE)?;
    let signature = whole.take_bits()?;
    let mut fields = Reader(content);
    let version = match fields.0.first()? {
        &VERSION => match Reader(fields.take(VERSION)?).take(INTEGER)? {
            [2] => 3,
            _ => return None,
        },
        _ => 1,
    };
    let _serial = fields.take(INTEGER)?;
    // RFC 5280, section 4.1.1.2.
    if fields.take(SEQUENCE)? != algorithm || !outer.0.is_empty() || !whole.0.is_empty() {
        return None;
    }
    let issuer = fields.take(SEQUENCE)?;
    let mut validity = Reader(fields.take(SEQUENCE)?);
    let (not_before, not_after) = (validity.take_time()?, validity.take_time()?);
    let subject = fields.take(SEQUENCE)?;
    let (public_key_der, public_key) = fields.take_whole(SEQUENCE)?;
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
        algorithm,
        signature,
    };
    while let Some((tag, value)) = fields.next() {
        if tag == EXTENSIONS {
            parts.take_extensions(Reader(value).take(SEQUENCE)?)?;
        }
    }
    Some(parts)
}

impl<'a> Parts<'a> {
    fn take_extensions(&mut self, extensions: &'a [u8]) -> Option<()> {
        let mut extensions = Reader(extensions);
        while !extensions.0.is_empty() {
            let mut extension = Reader(extensions.take(SEQUENCE)?);
            let name = extension.take(OBJECT_ID)?;
            let is_critical =
                extension.0.first() == Some(&BOOLEAN) && extension.take(BOOLEAN)? != [0];
            let value = extension.take(OCTET_STRING)?;
            match name {
                BASIC_CONSTRAINTS => {
                    let said = Reader(value).take(SEQUENCE)?;
                    self.is_authority = Reader(said).take(BOOLEAN).is_some_and(|said| said != [0]);
                }
                EXTENDED_KEY_USAGE => {
                    let mut said = Reader(Reader(value).take(SEQUENCE)?);
                    let purposes = std::iter::from_fn(|| said.take(OBJECT_ID));
                    self.purposes = Some(purposes.collect());
                }
                _ if is_critical && !KNOWN_AND_UNREAD.contains(&name) => return None,
                _ => {}
            }
        }
        Some(())
    }
}

/// The secret number of an ECDSA key that lacks its public half (RFC 5208, RFC 5915); none for any other key.
pub(crate) fn secret_alone(private_key: &[u8]) -> Option<&[u8]> {
    let mut fields = Reader(Reader(private_key).take(SEQUENCE)?);
    match fields.take(INTEGER)? {
        [0] => {
            let _algorithm = fields.take(SEQUENCE)?;
            secret_alone(fields.take(OCTET_STRING)?)
        }
        [1] => {
            let secret = fields.take(OCTET_STRING)?;
            let is_alone = std::iter::from_fn(|| fields.next()).all(|(tag, _)| tag != PUBLIC_HALF);
            is_alone.then_some(secret)
        }
        _ => None,
    }
}

/// The algorithm of a public key, without its header, and its bits.
pub(crate) fn algorithm_and_bits(public_key: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut public_key = Reader(public_key);
    Some((public_key.take(SEQUENCE)?, public_key.take_bits()?))
}

/// The common name of a certificate's subject: the last one, as etcd has it, if there are several.
pub(crate) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, subject) = validity_and_subject(certificate)?;
    let mut name = None;
    let mut sets = Reader(subject);
    while let Some(set) = sets.take(SET) {
        let mut attributes = Reader(set);
        while let Some(attribute) = attributes.take(SEQUENCE) {
            let mut attribute = Reader(attribute);
            if attribute.take(OBJECT_ID)? == COMMON_NAME {
                let (tag, value) = attribute.next()?;
                let is_text = matches!(tag, UTF8_STRING | PRINTABLE_STRING | IA5_STRING);
                name = is_text.then(|| std::str::from_utf8(value).ok()).flatten();
            }
        }
    }
    name.filter(|name| !name.is_empty()).map(String::from)
}

/// When a certificate ends.
pub(crate) fn not_after(certificate: &[u8]) -> Option<SystemTime> {
    let (validity, _) = validity_and_subject(certificate)?;
    let mut validity = Reader(validity);
    validity.next()?;
    validity.take_time()
}

fn validity_and_subject(certificate: &[u8]) -> Option<(&[u8], &[u8])> {
    let signed = Reader(certificate).take(SEQUENCE)?;
    let mut fields = Reader(Reader(signed).take(SEQUENCE)?);
    let (first, _) = fields.next()?;
    if first == VERSION {
        let _serial = fields.next()?;
    }
    let _algorithm = fields.take(SEQUENCE)?;
    let _issuer = fields.take(SEQUENCE)?;
    Some((fields.take(SEQUENCE)?, fields.take(SEQUENCE)?))
}

/// `MMDDHHMMSSZ` of a year.
fn time(year: u64, rest: &[u8]) -> Option<SystemTime> {
    let two = |at: usize| number(rest.get(at..at + 2)?);
    let (month, day, hour, minute, second) = (two(0)?, two(2)?, two(4)?, two(6)?, two(8)?);
    if year < 1970 || !(1..=12).contains(&month) || day == 0 {
        return None;
    }
    let is_leap = |year: u64| {
        year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400))
    };
    const BEFORE: [u64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
    let years: u64 = (1970..year).map(|year| if is_leap(year) { 366 } else { 365 }).sum();
    let leap_day = u64::from(month > 2 && is_leap(year));
    let days = years + BEFORE[month as usize - 1] + leap_day + day - 1;
    let seconds = ((days * 24 + hour) * 60 + minute) * 60 + second;
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

fn number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Reads elements of DER, one after the other.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// The next element: its tag and what is in it.
    fn next(&mut self) -> Option<(u8, &'a [u8])> {
        let (&tag, rest) = self.0.split_first()?;
        let (&first, mut rest) = rest.split_first()?;
        let length = match first {
            0..=0x7f => usize::from(first),
            // No real certificate has a length of more than four bytes.
            0x81..=0x84 => {
                let (bytes, behind) = rest.split_at_checked(usize::from(first - 0x80))?;
                rest = behind;
                bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
            }
            _ => return None,
        };
        let (value, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, value))
    }

    fn take(&mut self, wanted: u8) -> Option<&'a [u8]> {
        self.next().filter(|(tag, _)| *tag == wanted).map(|(_, value)| value)
    }

    /// An element with its header, and its content.
    fn take_whole(&mut self, wanted: u8) -> Option<(&'a [u8], &'a [u8])> {
        let before = self.0;
        let value = self.take(wanted)?;
        Some((&before[..before.len() - self.0.len()], value))
    }

    /// A bit string of whole bytes.
    fn take_bits(&mut self) -> Option<&'a [u8]> {
        match self.take(BIT_STRING)?.split_first()? {
            (0, bytes) => Some(bytes),
            _ => None,
        }
    }

    fn take_time(&mut self) -> Option<SystemTime> {
        match self.next()? {
            (UTC_TIME, text) => {
                let year = number(text.get(..2)?)?;
                // RFC 5280, section 4.1.2.5.1.
                let century = if year < 50 { 2000 } else { 1900 };
                time(century + year, text.get(2..)?)
            }
            (GENERALIZED_TIME, text) => time(number(text.get(..4)?)?, text.get(4..)?),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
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
            }
        }
    }
}

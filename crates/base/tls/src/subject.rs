//! Writes a certificate's subject as text (RFC 2253), in the form that Java gives to its principals.

use der::asn1::AnyRef;
use der::{Decode, Encode, Reader, Tag, Tagged};

use crate::x509::{enter, take, validity_and_subject};

/// The attributes that RFC 2253 has keywords for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The last part of the subject comes first.
pub(crate) fn text(certificate: &[u8]) -> Option<String> {
    let (_, mut subject) = validity_and_subject(certificate)?;
    let mut parts = Vec::new();
    while !subject.is_finished() {
        let (mut set, mut attributes) = (enter(&mut subject, Tag::Set)?, Vec::new());
        while !set.is_finished() {
            let mut fields = enter(&mut set, Tag::Sequence)?;
            let id = dotted(take(&mut fields, Tag::ObjectIdentifier)?)?;
            attributes.push(attribute(&id, AnyRef::decode(&mut fields).ok()?)?);
        }
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(id: &str, value: AnyRef<'_>) -> Option<String> {
    let keyword = KEYWORDS.iter().find(|it| it.0 == id).map(|it| it.1);
    let is_text = matches!(
        value.tag(),
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
    );
    let mut written = format!("{}=", keyword.unwrap_or(id));
    let Some(text) = str::from_utf8(value.value()).ok().filter(|_| is_text && keyword.is_some())
    else {
        written.push('#');
        written.extend(value.to_der().ok()?.iter().map(|byte| format!("{byte:02x}")));
        return Some(written);
    };
    let inner = text.len() - text.trim_start_matches(' ').len()..text.trim_end_matches(' ').len();
    for (at, next) in text.char_indices() {
        // Without escapes, one value could pass for several attributes.
        if ",=+<>#;\"\\".contains(next) || !inner.contains(&at) {
            written.push('\\');
        }
        written.push(next);
    }
    Some(written)
}

/// An object identifier with dots. Each number has seven bits in a byte, and the first number holds two arcs.
fn dotted(id: &[u8]) -> Option<String> {
    let mut numbers = id.split_inclusive(|byte| *byte < 0x80).map(|bytes| {
        bytes.iter().try_fold(0_u128, |number, byte| {
            Some(number.checked_mul(128)? | u128::from(byte & 0x7f))
        })
    });
    let first = numbers.next()??;
    let top = (first / 40).min(2);
    numbers.try_fold(format!("{top}.{}", first - 40 * top), |text, number| {
        Some(format!("{text}.{}", number?))
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    #[test]
    fn a_subject_is_written_backwards_with_escapes() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CustomDnType(vec![1, 2, 840, 113_549]), "a");
        params.distinguished_name.push(DnType::OrganizationName, " An example");
        params.distinguished_name.push(DnType::CommonName, "shop,OU=x");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = r"CN=shop\,OU\=x,O=\ An example,1.2.840.113549=#0c0161";
        assert_eq!(super::text(certificate.der()).unwrap(), expected);
    }
}

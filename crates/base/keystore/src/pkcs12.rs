//! Reads a PKCS#12 file (RFC 7292): a list of parts, each a list of *bags* that is perhaps encrypted, and a MAC over all.

use crate::asn1::{EXPLICIT, Fields, IMPLICIT, INTEGER, OCTET_STRING, SEQUENCE, SET};
use crate::encryption::{check_mac, decrypt, decrypt_key};
use crate::{Fault, Store};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attribute that a key shares with its certificate, and the one with which Java marks a trusted certificate.
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
const TRUSTED: &str = "2.16.840.1.113894.746875.1.1";

struct Bag<'a> {
    kind: String,
    value: Fields<'a>,
    key_id: Option<&'a [u8]>,
    is_trusted: bool,
}

pub(crate) fn read(
    file: &[u8],
    password: &str,
    key_password: Option<&str>,
) -> Result<Store, Fault> {
    let (parts, mut bags, mut store) = (parts(file, password)?, Vec::new(), Store::default());
    for part in &parts {
        let mut list = Fields(part).sequence()?;
        while !list.0.is_empty() {
            bags.push(Bag::read(list.sequence()?)?);
        }
    }
    let key = bags.iter().find(|it| it.kind == KEY_BAG || it.kind == ENCRYPTED_KEY_BAG);
    let (mut own, mut all) = (None, Vec::new());
    for bag in bags.iter().filter(|it| it.kind == CERTIFICATE_BAG) {
        let certificate = bag.certificate()?;
        if bag.is_trusted || key.is_none() {
            store.trusted.push(certificate.to_vec());
        } else if own.is_none() && key.is_some_and(|key| key.key_id == bag.key_id) {
            own = Some(certificate);
        }
        all.push(certificate);
    }
    if let Some(own) = own {
        store.chain = chain(own, all)?;
    }
    if let Some((&Bag { ref kind, mut value, .. }, password)) = key.zip(key_password) {
        store.key = Some(if kind == KEY_BAG {
            value.0.to_vec()
        } else {
            decrypt_key(value.sequence()?, password)?
        });
    }
    Ok(store)
}

/// Checks the MAC, if there is one, and decrypts the parts.
fn parts(file: &[u8], password: &str) -> Result<Vec<Vec<u8>>, Fault> {
    let mut whole = Fields(file).sequence()?;
    let _version = whole.take(INTEGER)?;
    let mut wrapper = whole.sequence()?;
    let _data = wrapper.id()?;
    let content = wrapper.enter(EXPLICIT)?.take(OCTET_STRING)?;
    if !whole.0.is_empty() {
        check_mac(whole.sequence()?, content, password)?;
    }
    let (mut list, mut parts) = (Fields(content).sequence()?, Vec::new());
    while !list.0.is_empty() {
        let mut part = list.sequence()?;
        let (kind, mut value) = (part.id()?, part.enter(EXPLICIT)?);
        parts.push(match kind.as_str() {
            DATA => value.take(OCTET_STRING)?.to_vec(),
            ENCRYPTED_DATA => {
                let mut envelope = value.sequence()?;
                let _version = envelope.take(INTEGER)?;
                let mut encrypted = envelope.sequence()?;
                let _data = encrypted.id()?;
                decrypt(encrypted.sequence()?, encrypted.take(IMPLICIT)?, password)?
                    .ok_or(Fault::StorePassword)?
            }
            _ => return Err(Fault::Algorithm(kind)),
        });
    }
    Ok(parts)
}

impl<'a> Bag<'a> {
    fn read(mut fields: Fields<'a>) -> Result<Self, Fault> {
        let mut bag = Bag {
            kind: fields.id()?,
            value: fields.enter(EXPLICIT)?,
            key_id: None,
            is_trusted: false,
        };
        let mut attributes = if fields.has(SET) { fields.enter(SET)? } else { Fields(&[]) };
        while !attributes.0.is_empty() {
            let mut attribute = attributes.sequence()?;
            match attribute.id()?.as_str() {
                LOCAL_KEY_ID => bag.key_id = Some(attribute.take(SET)?),
                TRUSTED => bag.is_trusted = true,
                _ => {}
            }
        }
        Ok(bag)
    }

    fn certificate(&self) -> Result<&'a [u8], Fault> {
        let mut fields = Fields(self.value.0).sequence()?;
        let _format = fields.id()?;
        fields.enter(EXPLICIT)?.take(OCTET_STRING)
    }
}

/// A certificate and its issuers. The file has its certificates in no order, and may have those of other keys.
fn chain<'a>(mut last: &'a [u8], mut others: Vec<&'a [u8]>) -> Result<Vec<Vec<u8>>, Fault> {
    let mut chain = Vec::new();
    loop {
        chain.push(last.to_vec());
        others.retain(|it| *it != last);
        let (issuer, subject) = issuer_and_subject(last)?;
        let next =
            others.iter().find(|it| issuer_and_subject(it).is_ok_and(|names| names.1 == issuer));
        match next.filter(|_| issuer != subject) {
            Some(next) => last = *next,
            None => return Ok(chain),
        }
    }
}

fn issuer_and_subject(certificate: &[u8]) -> Result<(&[u8], &[u8]), Fault> {
    let mut fields = Fields(certificate).sequence()?.sequence()?;
    if fields.has(EXPLICIT) {
        let _version = fields.take(EXPLICIT)?;
    }
    let (_serial, _algorithm) = (fields.take(INTEGER)?, fields.take(SEQUENCE)?);
    let (issuer, _validity) = (fields.take(SEQUENCE)?, fields.take(SEQUENCE)?);
    Ok((issuer, fields.take(SEQUENCE)?))
}

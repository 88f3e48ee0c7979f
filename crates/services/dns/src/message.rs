//! Checks a query, and encodes its response within the size that the client accepts.

use hickory_proto::op::{
    Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode, emit_message_parts,
};
use hickory_proto::rr::{DNSClass, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinEncoder};

use crate::records::{self, Answer, Source};

/// The longest query that is read. A name has at most 255 bytes; the rest is for EDNS options.
pub const QUERY_BYTES_MAX: usize = 4096;
/// The longest response over UDP. HAProxy asks for this size, and does not retry over TCP.
pub(crate) const DATAGRAM_BYTES_MAX: u16 = 8192;
/// The size that every client accepts (RFC 1035, section 4.2.1).
const DATAGRAM_BYTES_MIN: u16 = 512;
/// The shortest record: an A record with a compressed name.
const RECORD_BYTES_MIN: usize = 16;
/// The byte of the header that has the truncation bit, and that bit.
const TRUNCATION: (usize, u8) = (2, 0b10);

/// So many SRV records fit into the smallest datagram together with their targets' addresses. Consul sends as many.
const SAMPLED_LOCATIONS: usize = 3;

/// How a query has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// In a datagram.
    Udp,
    /// On a connection.
    Tcp,
}

/// An encoded response.
#[derive(Debug)]
pub struct Response {
    /// The message, without the length that precedes it over TCP.
    pub bytes: Vec<u8>,
    pub(crate) code: ResponseCode,
}

/// A packet that gets a response.
pub(crate) struct Request {
    metadata: Metadata,
    /// None if the packet is malformed.
    message: Option<Message>,
    bytes_max: u16,
}

/// The response to a packet.
///
/// There is none for a packet without a whole header, or for one that is itself a response: two servers would answer each
/// other without end.
pub fn respond(packet: &[u8], transport: Transport, source: Source) -> Option<Response> {
    let request = Request::read(packet, transport)?;
    let records_max = usize::from(request.bytes_max) / RECORD_BYTES_MIN;
    request.respond(
        &request
            .query()
            .map_or_else(Answer::error, |query| records::answer(query, source, records_max)),
    )
}

impl Request {
    pub(crate) fn read(packet: &[u8], transport: Transport) -> Option<Self> {
        let header = Header::from_bytes(packet).ok()?;
        if header.message_type == MessageType::Response {
            return None;
        }
        // The counts are checked first, because thousands of compressed names fit into one packet.
        let counts = header.counts;
        let is_plain = (counts.queries, counts.answers) == (1, 0)
            && counts.authorities <= 1
            && counts.additionals <= 2
            && packet.len() <= QUERY_BYTES_MAX;
        let message = is_plain.then(|| Message::from_vec(packet).ok()).flatten();
        let edns = message.as_ref().and_then(|message| message.edns.as_ref());
        let bytes_max = match transport {
            Transport::Udp => {
                edns.map_or(0, Edns::max_payload).clamp(DATAGRAM_BYTES_MIN, DATAGRAM_BYTES_MAX)
            }
            Transport::Tcp => u16::MAX,
        };
        Some(Request { metadata: header.metadata, message, bytes_max })
    }

    /// The question, or the code that refuses it.
    pub(crate) fn query(&self) -> Result<&Query, ResponseCode> {
        match self.parts() {
            _ if self.metadata.op_code != OpCode::Query => Err(ResponseCode::NotImp),
            (None, _) => Err(ResponseCode::FormErr),
            (_, Some(edns)) if edns.version() > 0 => Err(ResponseCode::BADVERS),
            (Some(query), _) if !matches!(query.query_class, DNSClass::IN | DNSClass::ANY) => {
                Err(ResponseCode::Refused)
            }
            (Some(query), _) if matches!(query.query_type, RecordType::AXFR | RecordType::IXFR) => {
                Err(ResponseCode::NotImp)
            }
            (Some(query), _) => Ok(query),
        }
    }

    pub(crate) fn respond(&self, answer: &Answer) -> Option<Response> {
        let (query, edns) = self.parts();
        let first = |count| encode(&self.metadata, query, edns, answer, count, self.bytes_max);
        let mut response = first(answer.records.len())?;
        // By default, HAProxy names the smallest size with EDNS, and never retries over TCP. It drops truncated addresses, and
        // cannot resolve SRV targets that change with each response. So it gets a sample of the instances, as from Consul.
        let takes_sample = edns.is_some() && self.bytes_max == DATAGRAM_BYTES_MIN;
        if takes_sample && response.bytes[TRUNCATION.0] & TRUNCATION.1 != 0 {
            match query?.query_type {
                RecordType::SRV => return first(SAMPLED_LOCATIONS),
                RecordType::A | RecordType::AAAA => response.bytes[TRUNCATION.0] &= !TRUNCATION.1,
                _ => {}
            }
        }
        Some(response)
    }

    fn parts(&self) -> (Option<&Query>, Option<&Edns>) {
        self.message.as_ref().map_or((None, None), |it| (it.queries.first(), it.edns.as_ref()))
    }
}

/// Encodes the first `count` records of an answer, as far as they fit.
fn encode(
    request: &Metadata,
    query: Option<&Query>,
    edns: Option<&Edns>,
    answer: &Answer,
    count: usize,
    bytes_max: u16,
) -> Option<Response> {
    let records = answer.records.get(..count).unwrap_or(&answer.records);
    let is_needed = |additional: &&Record| {
        records.len() == answer.records.len()
            || records.iter().any(
                |it| matches!(&it.data, RData::SRV(location) if location.target == additional.name),
            )
    };
    let mut metadata = Metadata::response_from_request(request);
    metadata.response_code = answer.code;
    metadata.authoritative = matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain);
    let edns = edns.map(|asked| {
        let mut edns = Edns::new();
        edns.set_max_payload(QUERY_BYTES_MAX as u16).set_dnssec_ok(asked.flags().dnssec_ok);
        edns
    });
    let mut bytes = Vec::with_capacity(DATAGRAM_BYTES_MIN.into());
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(bytes_max);
    let written = emit_message_parts(
        &metadata,
        &mut query.into_iter(),
        &mut records.iter(),
        &mut answer.authority.iter(),
        &mut answer.additional.iter().filter(is_needed),
        edns.as_ref(),
        None,
        &mut encoder,
    );
    // Additional records that do not fit are no reason to ask again (RFC 2181, section 9).
    if usize::from(written.ok()?.counts.answers) == records.len() {
        bytes[TRUNCATION.0] &= !TRUNCATION.1;
    }
    Some(Response { bytes, code: answer.code })
}

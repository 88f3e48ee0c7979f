//! Frames that a process that is no member may send to a peer port.

use quorate_core::NodeId;

/// A frame: length, kind, version, two zeros, checksum, body.
pub(crate) fn frame(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as u32).to_le_bytes().to_vec();
    frame.extend([kind, 1, 0, 0]);
    frame.extend(crc32c::crc32c(body).to_le_bytes());
    frame.extend(body);
    frame
}

fn varint(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

/// Asks that a member be removed, as members ask their leader.
pub(crate) fn removal(cluster: u64, node: NodeId) -> Vec<u8> {
    let mut change = vec![0x08, 2, 0x10];
    varint(node.0, &mut change);
    let mut question = vec![0x08];
    varint(cluster, &mut question);
    question.extend([0x12, change.len() as u8]);
    question.extend(change);
    frame(4, &question)
}

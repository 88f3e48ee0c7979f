//! Compresses objects and manifests as blocks of LZ4. Data is compressed before it is encrypted.

/// A reader inflates nothing beyond this size, so a writer stores longer contents as they are.
const INFLATED_BYTES_MAX: usize = 256 << 20;
/// A byte of LZ4 stands for at most so many bytes.
const RATIO_MAX: usize = 255;

/// Returns none unless compression saves a sixteenth.
pub(crate) fn compress(content: &[u8]) -> Option<Vec<u8>> {
    let block =
        (content.len() <= INFLATED_BYTES_MAX).then(|| lz4_flex::block::compress(content))?;
    (block.len() < content.len() - content.len() / 16).then_some(block)
}

/// Returns none unless the block holds exactly so many bytes. An impossible size is refused before memory is taken for it.
pub(crate) fn inflate(block: &[u8], bytes: u64) -> Option<Vec<u8>> {
    let bytes_max = INFLATED_BYTES_MAX.min(block.len().saturating_mul(RATIO_MAX));
    let mut content = vec![0; usize::try_from(bytes).ok().filter(|it| *it <= bytes_max)?];
    let filled = lz4_flex::block::decompress_into(block, &mut content).ok()?;
    (filled == content.len()).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_inflates_only_to_its_own_size() {
        let content = vec![0; 1 << 20];
        let block = compress(&content).unwrap();
        assert!(inflate(&block, 1 << 20) == Some(content));
        for bytes in [0, (1 << 20) - 1, (1 << 20) + 1, 1 << 40, u64::MAX] {
            assert!(inflate(&block, bytes).is_none());
        }
        assert_eq!(compress(b"no repetition"), None);
    }
}

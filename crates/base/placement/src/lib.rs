//! Placement: which node holds which replica. The server and the lab both run this code.
//!
//! What must never live here: I/O, a clock, randomness, or a data model.
//!
//! Open first: [`consistent_hashing`], then [`balancer`].

pub mod balancer;
pub mod consistent_hashing;

/// Spreads numbers evenly over all of 64 bits: the last steps of SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom
/// number generators", 2014). If it changed, nearly everything would have to move.
pub fn hash(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use super::hash;

    #[test]
    fn the_hash_is_what_splitmix64_draws_from_seed_0() {
        let drawn = [0, 0x9e37_79b9_7f4a_7c15].map(hash);
        assert_eq!(drawn, [0xe220_a839_7b1d_cdaf, 0x6e78_9e6a_a1b9_65f4]);
    }
}

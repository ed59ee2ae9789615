//! Detects single flipped bits. A torn write leaves whole sectors of other bytes; a bit that the
//! disk has lost leaves a record that is one bit away from valid. CRC32C can distinguish the two:
//! it is linear, so each single wrong bit has a known difference.
//!
//! Guarantees: any single wrong bit in a checked range is found, in time linear in the range; the
//! caller verifies the corrected bytes with other checksums, so a chance match does not count.
//! There is no repair: a log with a flipped bit is damaged (rules.md 1), even if the bit is known.

/// Castagnoli's polynomial, reflected.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns the bit of `len` bytes that must be flipped to change their checksum from `found` to
/// `wanted`. Bit 0 is the lowest of the first byte; `len * 8 + n` is bit n of the stored checksum
/// itself.
pub(crate) fn wrong_bit(len: usize, wanted: u32, found: u32) -> Option<u64> {
    let bits = len as u64 * 8;
    let mut difference = wanted ^ found;
    if difference.is_power_of_two() {
        return Some(bits + u64::from(difference.trailing_zeros()));
    }

    // A wrong bit p adds a 1 that was shifted through the register once for each bit from p on:
    // shift back until 1 appears.
    for shifts in 1..=bits {
        difference = if difference & 1 << 31 != 0 {
            (difference ^ POLYNOMIAL) << 1 | 1
        } else {
            difference << 1
        };
        if difference == 1 {
            return Some(bits - shifts);
        }
    }
    None
}

/// Whether flipping a single bit makes `valid` return true; for short ranges whose checksum's
/// position depends on the bytes.
pub(crate) fn any_flip(bytes: &mut [u8], mut valid: impl FnMut(&[u8]) -> bool) -> bool {
    (0..bytes.len() * 8).any(|bit| {
        bytes[bit / 8] ^= 1 << (bit % 8);
        let is = valid(bytes);
        bytes[bit / 8] ^= 1 << (bit % 8);
        is
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_bit_is_named_and_noise_is_not() {
        let mut bytes: Vec<u8> = (0..97u32).map(|n| (n * 31) as u8).collect();
        let crc = crc32c::crc32c_append(0x1234_5678, &bytes);
        for bit in 0..bytes.len() * 8 {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                wrong_bit(97, crc, crc32c::crc32c_append(0x1234_5678, &bytes)),
                Some(bit as u64)
            );
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        assert_eq!(wrong_bit(97, crc ^ 1 << 7, crc), Some(97 * 8 + 7));
        bytes[3] ^= 0x81;
        assert_eq!(wrong_bit(97, crc, crc32c::crc32c_append(0x1234_5678, &bytes)), None);
        assert_eq!(wrong_bit(97, crc, crc), None);
    }

    #[test]
    fn any_flip_restores_the_bytes() {
        let mut bytes = [1, 2, 3];
        assert!(any_flip(&mut bytes, |b| *b == [1, 2, 7]));
        assert!(!any_flip(&mut bytes, |b| *b == [1, 2, 4]));
        assert_eq!(bytes, [1, 2, 3]);
    }
}

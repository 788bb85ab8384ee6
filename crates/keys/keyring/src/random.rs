//! Random bytes for public values: ids and salts.

use ring::rand::SecureRandom;
use twinkeep_envelope::RandomnessFailed;

/// Generates `N` random bytes with one call to the generator.
pub(crate) fn random_bytes<const N: usize>(
    random: &dyn SecureRandom,
) -> Result<[u8; N], RandomnessFailed> {
    let mut bytes = [0; N];
    random.fill(&mut bytes).map_err(|_| RandomnessFailed)?;
    Ok(bytes)
}

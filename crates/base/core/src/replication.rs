//! The durability of acknowledged writes across zones.
//!
//! Raft commits an entry on any majority of the voters, and that majority may be gone after the
//! loss of one zone and the witness. The leader therefore delays the response until the entry is on
//! disk in both zones, as long as both keep up. The replicated [`Mode`] records whether they do,
//! and [`Durability`] reports what a write reached.
//!
//! If a key were used before it may be acknowledged, a zone loss could leave ciphertexts without
//! their key. Nodes learn from the leader's messages which key versions they may use. The state
//! holds a lower bound, the marker ([`usable_up_to`]), which a recovery sets, and so do leaders
//! below cluster version 27.

use crate::closed_set::closed_set;
pub use crate::record::Mode;
use crate::state::{Fault, Read, Table, Write};

closed_set! {
    /// What was reached before a change was acknowledged.
    Durability, "durability", {
        /// On disk in every data zone, and on two voters outside the leader's zone.
        EveryZone = 1, "EVERY_ZONE";
        /// On disk in every data zone, and on only one voter outside the leader's zone.
        SingleCopyOutside = 2, "SINGLE_COPY_OUTSIDE";
        /// On disk at a majority of the voters: a data zone is lost, late or catching up, or no
        /// voter stands outside the leader's zone.
        SingleZone = 3, "SINGLE_ZONE";
    }
}

/// The row of the marker: a log index, u64 big-endian.
const MARKER_ROW: &[u8] = b"zone-durable";

/// Returns the index up to which created key versions may be used.
///
/// # Errors
/// [`Fault`] when the store fails or the marker is damaged.
pub fn usable_up_to(state: &(impl Read + ?Sized)) -> Result<u64, Fault> {
    let Some(row) = state.get(Table::Cluster, MARKER_ROW)? else { return Ok(0) };
    let bytes =
        row.try_into().map_err(|_| Fault::new("the marker of durability is not 8 bytes"))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Moves the marker.
pub fn set_usable_up_to(state: &mut dyn Write, index: u64) {
    state.put(Table::Cluster, MARKER_ROW, index.to_be_bytes().to_vec());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn degraded(zone: &str) -> Mode {
        Mode::Degraded { zone: zone.parse().unwrap() }
    }

    fn recovering(zone: &str) -> Mode {
        Mode::Recovering { zone: zone.parse().unwrap(), target: 7 }
    }

    #[test]
    fn mode_matrix_has_exactly_these_legal_moves() {
        let modes = [
            Mode::Sync,
            degraded("zone-a"),
            degraded("zone-b"),
            recovering("zone-a"),
            recovering("zone-b"),
        ];
        let mut matrix = String::new();
        for from in &modes {
            for to in modes.iter().filter(|to| from.may_become(to)) {
                matrix += &format!("{from} -> {to}\n");
            }
        }
        assert_eq!(
            matrix,
            "sync -> degraded, zone-a is lost\nsync -> degraded, zone-b is lost\ndegraded, zone-a \
             is lost -> degraded, zone-b is lost\ndegraded, zone-a is lost -> recovering, zone-a \
             catches up\ndegraded, zone-b is lost -> degraded, zone-a is lost\ndegraded, zone-b \
             is lost -> recovering, zone-b catches up\nrecovering, zone-a catches up -> \
             sync\nrecovering, zone-a catches up -> degraded, zone-a is lost\nrecovering, zone-a \
             catches up -> degraded, zone-b is lost\nrecovering, zone-b catches up -> \
             sync\nrecovering, zone-b catches up -> degraded, zone-a is lost\nrecovering, zone-b \
             catches up -> degraded, zone-b is lost\n"
        );
    }
}

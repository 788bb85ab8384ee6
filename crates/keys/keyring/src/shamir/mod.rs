//! Secret sharing (Shamir 1979) of a 32-byte key over GF(2^8), byte by byte.
//!
//! Byte `i` of the secret is the constant term of a polynomial of degree `threshold - 1`. Share `x`
//! holds the value of each polynomial at `x`, for x = 1 to n. The other coefficients come from the
//! operating system in one call, and are uniform over all 256 elements. Zero must be included:
//! otherwise each new split of the same secret would rule out some of its values
//! (RUSTSEC-2024-0398).

mod gf256;

use std::iter::once;

use ring::rand::SecureRandom;
use twinkeep_envelope::{OpenKey, RandomnessFailed, SecretBytes};

use gf256::{inverse, mul};

/// The number of shares, and the threshold that reconstructs the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    threshold: u8,
    shares: u8,
}

/// The threshold or the number of shares is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{threshold} of {shares} shares: the threshold must be between 2 and the number of shares, \
     which is at most {}",
    Quorum::SHARES_MAX
)]
pub struct InvalidQuorum {
    /// The requested threshold.
    pub threshold: u8,
    /// The requested number of shares.
    pub shares: u8,
}

impl Quorum {
    /// Maximum number of shares.
    pub const SHARES_MAX: u8 = 16;

    /// A single share that equals the secret, for development.
    pub const SINGLE: Self = Self { threshold: 1, shares: 1 };

    /// Checks the numbers: 2 ≤ threshold ≤ shares ≤ 16.
    pub fn new(threshold: u8, shares: u8) -> Result<Self, InvalidQuorum> {
        if threshold < 2 || threshold > shares || shares > Self::SHARES_MAX {
            return Err(InvalidQuorum { threshold, shares });
        }
        Ok(Self { threshold, shares })
    }

    /// Returns a quorum in which each share equals the secret, for development.
    pub(crate) fn any_of(shares: u8) -> Result<Self, InvalidQuorum> {
        if !(1..=Self::SHARES_MAX).contains(&shares) {
            return Err(InvalidQuorum { threshold: 1, shares });
        }
        Ok(Self { threshold: 1, shares })
    }

    /// Returns the number of shares needed to reconstruct the secret.
    #[must_use]
    pub fn threshold(&self) -> u8 {
        self.threshold
    }

    /// Returns the number of shares.
    #[must_use]
    pub fn shares(&self) -> u8 {
        self.shares
    }
}

/// A point of the polynomials.
#[derive(Debug)]
pub(crate) struct Point {
    /// The x coordinate, starting at 1. It is not secret.
    pub(crate) x: u8,
    /// The value of each polynomial at `x`.
    pub(crate) y: OpenKey,
}

/// Splits a key into points 1 to n.
pub(crate) fn split(
    secret: &OpenKey,
    quorum: Quorum,
    random: &dyn SecureRandom,
) -> Result<Vec<Point>, RandomnessFailed> {
    let len = usize::from(quorum.threshold - 1) * OpenKey::LEN;
    let coefficients = SecretBytes::generate(len, random)?;
    Ok((1..=quorum.shares)
        .map(|x| Point { x, y: value_at(x, secret, coefficients.danger_expose()) })
        .collect())
}

/// Interpolates the points at zero. Only a key check value can show whether the result is the
/// original secret. The `x` coordinates must be distinct and nonzero.
pub(crate) fn combine(points: &[Point]) -> OpenKey {
    OpenKey::build(|secret| {
        for point in points {
            let weight = weight_at_zero(point.x, points);
            for (byte, y) in secret.iter_mut().zip(point.y.danger_expose()) {
                *byte ^= mul(*y, weight);
            }
        }
    })
}

/// Evaluates the polynomials by Horner's rule; `coefficients` are those of x, of x^2 and so on.
fn value_at(x: u8, secret: &OpenKey, coefficients: &[u8]) -> OpenKey {
    OpenKey::build(|y| {
        let (powers, _) = coefficients.as_chunks::<{ OpenKey::LEN }>();
        for power in powers.iter().rev().chain(once(secret.danger_expose())) {
            for (y, coefficient) in y.iter_mut().zip(power) {
                *y = mul(*y, x) ^ coefficient;
            }
        }
    })
}

/// Returns a point's Lagrange coefficient at zero. It depends only on the `x` coordinates, so it is
/// not secret.
fn weight_at_zero(x: u8, points: &[Point]) -> u8 {
    let others = points.iter().map(|point| point.x).filter(|other| *other != x);
    others.fold(1, |weight, other| mul(weight, mul(other, inverse(other ^ x))))
}

#[cfg(test)]
mod tests;

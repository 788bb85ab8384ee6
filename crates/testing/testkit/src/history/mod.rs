//! What callers did and what they were told, to be judged afterwards.

pub mod keys;
pub mod linear;

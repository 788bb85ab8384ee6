//! Enables one set of features for every dependency, so that all development builds share their
//! artifacts.
//!
//! The crate has no code. `scripts/features.py` generates its manifest.

//! The names of the second accounts that rotations create.

use twinkeep_core::secret::AccountName;

/// Marks the second account that the first rotation creates.
pub(crate) const CLONE_SUFFIX: &str = "_clone";

/// Tells whether an account is named as the clone of another.
pub fn is_clone(account: &AccountName, original: &AccountName) -> bool {
    account.as_str().strip_suffix(CLONE_SUFFIX) == Some(original.as_str())
}

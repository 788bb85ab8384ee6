//! Errors in a request's fields.

/// Why a field of a request is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// The field is needed and empty.
    #[error("{field} is missing; {hint}")]
    Missing {
        /// The field.
        field: &'static str,
        /// The value to provide.
        hint: &'static str,
    },
    /// The field is not written as it should be.
    #[error("{field}: {problem}")]
    Text {
        /// The field.
        field: &'static str,
        /// The problem and the expected format.
        problem: String,
    },
    /// The number names no value of the field's enum.
    #[error("{field} has the value {number}, which this version does not support")]
    UnknownValue {
        /// The field.
        field: &'static str,
        /// The number on the wire.
        number: i32,
    },
    /// The number is outside the field's range.
    #[error("{field} is {number}; {range}")]
    OutOfRange {
        /// The field.
        field: &'static str,
        /// The number.
        number: u64,
        /// The allowed range.
        range: &'static str,
    },
    /// Two fields do not go together.
    #[error("{one} and {other} cannot be combined; {hint}")]
    Both {
        /// One field.
        one: &'static str,
        /// The other.
        other: &'static str,
        /// The remedy.
        hint: &'static str,
    },
}

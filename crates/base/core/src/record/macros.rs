//! Implements [`Record`](super::Record) for the two common forms of row key.

/// Implements `Record` for a type, in the named `Table`. Row keys are stored and must not change.
///
/// A singleton has a constant row key, and its id is `()`:
///
/// ```text
/// impl_record!(Network in Cluster, b"network");
/// ```
///
/// Any other record names the field that holds its id, the id's type, and the byte strings that are
/// concatenated into the row key. In that list, the field's name is a reference to the id:
///
/// ```text
/// impl_record!(LastUsed in Cluster, key: KeyId => [b"used/", key.as_bytes()]);
/// ```
///
/// A record whose id is not a single field implements the trait by hand.
macro_rules! impl_record {
    ($record:ident in $table:ident, $row:literal) => {
        impl $crate::record::Record for $record {
            const TABLE: $crate::state::Table = $crate::state::Table::$table;
            type Id = ();

            fn row((): &()) -> Vec<u8> {
                $row.to_vec()
            }

            fn own_row(&self) -> Vec<u8> {
                Self::row(&())
            }
        }
    };
    ($record:ident in $table:ident, $field:ident: $id:ty => [$($part:expr),+ $(,)?]) => {
        impl $crate::record::Record for $record {
            const TABLE: $crate::state::Table = $crate::state::Table::$table;
            type Id = $id;

            fn row($field: &$id) -> Vec<u8> {
                <[&[u8]]>::concat(&[$($part),+])
            }

            fn own_row(&self) -> Vec<u8> {
                Self::row(&self.$field)
            }
        }
    };
}

pub(crate) use impl_record;

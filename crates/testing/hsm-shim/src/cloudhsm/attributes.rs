//! The user guide's attribute tables for Client SDK 5, and its codes for violating them.
//!
//! Trust and template attributes, which no agent uses, are left out and therefore refused.

use cryptoki_sys::*;

use crate::token::{Outcome, require};

/// An attribute of a template, with its value.
pub(super) type Attribute<'a> = (CK_ATTRIBUTE_TYPE, &'a [u8]);

/// A column of the tables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Key {
    EcPrivate,
    EcPublic,
    RsaPrivate,
    RsaPublic,
    Aes,
    GenericSecret,
}

/// The function whose table applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Generate,
    Unwrap,
    Read,
}

const READ_ONLY: [CK_ATTRIBUTE_TYPE; 3] = [CKA_LOCAL, CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE];

impl Key {
    pub(super) const fn of(class: CK_OBJECT_CLASS, key_type: CK_KEY_TYPE) -> Outcome<Self> {
        Ok(match (class, key_type) {
            (CKO_PRIVATE_KEY, CKK_EC) => Self::EcPrivate,
            (CKO_PUBLIC_KEY, CKK_EC) => Self::EcPublic,
            (CKO_PRIVATE_KEY, CKK_RSA) => Self::RsaPrivate,
            (CKO_PUBLIC_KEY, CKK_RSA) => Self::RsaPublic,
            (CKO_SECRET_KEY, CKK_AES) => Self::Aes,
            (CKO_SECRET_KEY, CKK_GENERIC_SECRET) => Self::GenericSecret,
            _ => return Err(CKR_TEMPLATE_INCONSISTENT),
        })
    }

    /// Returns the column that an unwrap template names.
    pub(super) fn named_by(template: &[Attribute<'_>]) -> Outcome<Self> {
        let number = |wanted| {
            let (_, value) = template.iter().find(|(name, _)| *name == wanted)?;
            Some(CK_ULONG::from_ne_bytes((*value).try_into().ok()?))
        };
        let (class, key_type) =
            number(CKA_CLASS).zip(number(CKA_KEY_TYPE)).ok_or(CKR_TEMPLATE_INCOMPLETE)?;
        Self::of(class, key_type)
    }

    pub(super) fn check(self, table: Table, template: &[Attribute<'_>]) -> Outcome {
        for &(name, value) in template {
            require(self.supports(table, name), CKR_TEMPLATE_INCONSISTENT)?;
            require(!READ_ONLY.contains(&name), CKR_ATTRIBUTE_READ_ONLY)?;
            let must_be_true = matches!(
                (name, self, table),
                (CKA_PRIVATE, ..)
                    | (CKA_SENSITIVE, Self::EcPrivate | Self::RsaPrivate, Table::Generate)
            );
            require(!must_be_true || value == [CK_TRUE], CKR_ATTRIBUTE_VALUE_INVALID)?;
        }
        let is_given = |wanted| template.iter().any(|(name, _)| name == wanted);
        require(self.mandatory(table).iter().all(is_given), CKR_TEMPLATE_INCOMPLETE)
    }

    pub(super) fn supports(self, table: Table, name: CK_ATTRIBUTE_TYPE) -> bool {
        use Key::*;
        let columns: &[Self] = match (name, table) {
            (CKA_CLASS | CKA_KEY_TYPE | CKA_LABEL | CKA_ID | CKA_LOCAL | CKA_TOKEN, _)
            | (CKA_PRIVATE | CKA_DERIVE | CKA_MODIFIABLE | CKA_DESTROYABLE, _)
            | (CKA_ALWAYS_SENSITIVE, Table::Unwrap | Table::Read) => return true,
            (CKA_ALWAYS_SENSITIVE, Table::Generate) => &[EcPrivate, RsaPrivate],
            (CKA_ENCRYPT | CKA_WRAP, Table::Generate) => &[EcPublic, RsaPublic, Aes],
            (CKA_ENCRYPT | CKA_WRAP, _) => &[RsaPublic, Aes],
            (CKA_DECRYPT | CKA_UNWRAP, Table::Generate) => &[EcPrivate, RsaPrivate, Aes],
            (CKA_DECRYPT | CKA_UNWRAP, _) => &[RsaPrivate, Aes],
            (CKA_SIGN | CKA_SENSITIVE | CKA_EXTRACTABLE | CKA_NEVER_EXTRACTABLE, _) => {
                &[EcPrivate, RsaPrivate, Aes, GenericSecret]
            }
            (CKA_VERIFY, _) => &[EcPublic, RsaPublic, Aes, GenericSecret],
            (CKA_MODULUS | CKA_PUBLIC_EXPONENT, Table::Read) => &[RsaPrivate, RsaPublic],
            (CKA_MODULUS_BITS | CKA_PUBLIC_EXPONENT, _) => &[RsaPublic],
            (CKA_EC_PARAMS, Table::Read) => &[EcPrivate, EcPublic],
            (CKA_EC_PARAMS, Table::Generate) | (CKA_EC_POINT, Table::Read) => &[EcPublic],
            (CKA_VALUE_LEN, Table::Generate | Table::Read) => &[Aes, GenericSecret],
            _ => &[],
        };
        columns.contains(&self)
    }

    const fn mandatory(self, table: Table) -> &'static [CK_ATTRIBUTE_TYPE] {
        match (table, self) {
            (Table::Generate, Self::EcPublic) => &[CKA_EC_PARAMS],
            (Table::Generate, Self::RsaPublic) => &[CKA_MODULUS_BITS, CKA_PUBLIC_EXPONENT],
            (Table::Generate, Self::Aes | Self::GenericSecret) => &[CKA_VALUE_LEN],
            _ => &[],
        }
    }
}

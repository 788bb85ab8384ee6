//! Enums between the wire and the core. Their numbers are the same on both sides. Each is written
//! out, so that a value which one side lacks does not compile.

use twinkeep_core::access as core_access;
use twinkeep_core::key as core_key;
use twinkeep_core::mount::MountEngine;
use twinkeep_core::record::{InstanceKind, InstanceStatus};
use twinkeep_core::replication::Durability;
use twinkeep_core::topology;
use twinkeep_proto::v1;

use crate::error::Invalid;

/// An enum that has a twin on the wire.
pub trait Wire: Copy + Sized {
    /// Returns the number on the wire.
    fn to_wire(self) -> i32;

    /// Reads the number of a field; `None` for the forgotten zero.
    fn optional(field: &'static str, number: i32) -> Result<Option<Self>, Invalid>;

    /// Reads the number of a field that has to be given.
    fn required(field: &'static str, number: i32) -> Result<Self, Invalid> {
        let missing = Invalid::Missing { field, hint: "specify one of the defined values" };
        Self::optional(field, number)?.ok_or(missing)
    }
}

macro_rules! twins {
    ($core:ty, $wire:ty, { $($ours:ident = $theirs:ident,)+ }) => {
        impl Wire for $core {
            fn to_wire(self) -> i32 {
                (match self { $(Self::$ours => <$wire>::$theirs,)+ }) as i32
            }

            fn optional(field: &'static str, number: i32) -> Result<Option<Self>, Invalid> {
                let unknown = |_| Invalid::UnknownValue { field, number };
                Ok(match <$wire>::try_from(number).map_err(unknown)? {
                    <$wire>::Unspecified => None,
                    $(<$wire>::$theirs => Some(Self::$ours),)+
                })
            }
        }
    };
}

twins!(core_key::KeySpec, v1::KeySpec, {
    Aes256 = Aes256,
    Hmac256 = Hmac256,
    Hmac384 = Hmac384,
    Hmac512 = Hmac512,
    Rsa2048 = Rsa2048,
    Rsa3072 = Rsa3072,
    Rsa4096 = Rsa4096,
    EcP256 = EcP256,
    EcP384 = EcP384,
    EcP521 = EcP521,
    EcP256k1 = EcP256k1,
    Ed25519 = Ed25519,
    Aes128 = Aes128,
    Aes192 = Aes192,
    Aes128Raw = Aes128Raw,
    Aes192Raw = Aes192Raw,
    Aes256Raw = Aes256Raw,
    Aes256Gcm = Aes256Gcm,
    MlDsa44 = MlDsa44,
    MlDsa65 = MlDsa65,
    MlDsa87 = MlDsa87,
    MlKem512 = MlKem512,
    MlKem768 = MlKem768,
    MlKem1024 = MlKem1024,
    Hmac224 = Hmac224,
});

twins!(core_key::KeyUsage, v1::KeyUsage, {
    EncryptDecrypt = EncryptDecrypt,
    SignVerify = SignVerify,
    GenerateVerifyMac = GenerateVerifyMac,
    KeyAgreement = KeyAgreement,
    EncapsulateDecapsulate = EncapsulateDecapsulate,
});

twins!(core_key::KeyState, v1::KeyState, {
    Enabled = Enabled,
    Disabled = Disabled,
    PendingDeletion = PendingDeletion,
    Destroyed = Destroyed,
    PendingImport = PendingImport,
});

twins!(core_key::Algorithm, v1::Algorithm, {
    SymmetricDefault = SymmetricDefault,
    RsaOaepSha256 = RsaesOaepSha256,
    RsaOaepSha384 = RsaesOaepSha384,
    RsaOaepSha512 = RsaesOaepSha512,
    RsaOaepSha1 = RsaesOaepSha1,
    RsaPssSha256 = RsassaPssSha256,
    RsaPssSha384 = RsassaPssSha384,
    RsaPssSha512 = RsassaPssSha512,
    RsaPkcs1Sha256 = RsassaPkcs1V15Sha256,
    RsaPkcs1Sha384 = RsassaPkcs1V15Sha384,
    RsaPkcs1Sha512 = RsassaPkcs1V15Sha512,
    EcdsaSha256 = EcdsaSha256,
    EcdsaSha384 = EcdsaSha384,
    EcdsaSha512 = EcdsaSha512,
    Ed25519 = Ed25519Sha512,
    HmacSha256 = HmacSha256,
    HmacSha384 = HmacSha384,
    HmacSha512 = HmacSha512,
    HmacSha224 = HmacSha224,
    AesCbcPkcs7 = AesCbcPkcs7,
    AesCbc = AesCbc,
    AesEcbPkcs7 = AesEcbPkcs7,
    AesEcb = AesEcb,
    AesGcm = AesGcm,
    MlDsaShake256 = MlDsaShake256,
    MlKem = MlKem,
    Ecdh = Ecdh,
});

twins!(MountEngine, v1::MountEngine, {
    Transit = Transit,
    Kv = Kv,
    Kv1 = Kv1,
});

twins!(core_access::Role, v1::Role, {
    Admin = Admin,
    Operator = Operator,
    KeyAdmin = KeyAdmin,
    KeyUser = KeyUser,
    Auditor = Auditor,
    Unsealer = Unsealer,
});

twins!(InstanceKind, v1::InstanceType, {
    Software = Software,
    Hardware = Hardware,
    External = External,
});
twins!(InstanceStatus, v1::InstanceStatus, {
    Connected = Connected,
    Uninitialized = Uninitialized,
    Connecting = Connecting,
    Disconnected = Disconnected,
    Error = Error,
});
twins!(topology::NodeRole, v1::NodeRole, { Data = Data, Witness = Witness, });
twins!(Durability, v1::Durability, {
    EveryZone = EveryZone,
    SingleCopyOutside = SingleCopyOutside,
    SingleZone = SingleZone,
});
twins!(topology::Standing, v1::Standing, {
    Learner = Learner,
    Voter = Voter,
    Removed = Removed,
});

/// Returns the core's permission for one that a method declares.
///
/// # Panics
/// At compile time, where it is called: a method without a permission does not get past the build.
pub const fn permission(declared: v1::Permission) -> core_access::Permission {
    let mut rest = core_access::Permission::ALL;
    while let [permission, later @ ..] = rest {
        if *permission as i32 == declared as i32 {
            return *permission;
        }
        rest = later;
    }
    panic!("a method's permission is missing from `twinkeep_core::access::Permission`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same<T: Wire + PartialEq + std::fmt::Debug>(all: &[T], stored: impl Fn(T) -> i32) {
        for &value in all {
            assert_eq!(value.to_wire(), stored(value), "{value:?}");
            assert_eq!(T::required("f", stored(value)), Ok(value));
        }
        assert_eq!(T::optional("f", 0), Ok(None));
        assert!(matches!(T::required("f", 0), Err(Invalid::Missing { field: "f", .. })));
        let unknown = Invalid::UnknownValue { field: "f", number: 9999 };
        assert_eq!(T::optional("f", 9999), Err(unknown));
    }

    #[test]
    fn numbers_on_the_wire_are_the_stored_ones() {
        same(core_key::KeySpec::ALL, |v| v as i32);
        same(core_key::KeyUsage::ALL, |v| v as i32);
        same(core_key::KeyState::ALL, |v| v as i32);
        same(core_key::Algorithm::ALL, |v| v as i32);
        same(core_access::Role::ALL, |v| v as i32);
        same(InstanceKind::ALL, |v| v as i32);
        same(InstanceStatus::ALL, |v| v as i32);
        same(topology::NodeRole::ALL, |v| v as i32);
        same(topology::Standing::ALL, |v| v as i32);
    }

    #[test]
    fn every_permission_of_the_core_is_declared_by_some_method_under_its_name() {
        for permission in core_access::Permission::ALL {
            let declared = v1::Permission::try_from(*permission as i32).unwrap();
            assert_eq!(declared.as_str_name(), format!("PERMISSION_{}", permission.as_str()));
            assert_eq!(super::permission(declared), *permission);
            let used = v1::method::ALL
                .iter()
                .map(|method| super::permission(method.permission))
                .any(|own| own == *permission || own.broader() == Some(*permission));
            assert!(used, "no method demands {permission}");
        }
    }
}

//! The attributes of keys. Every usage that the token supports is set, true or false, because
//! defaults differ between tokens.

use cryptoki::object::{Attribute as A, KeyType, ObjectClass};
use twinkeep_core::key::{KeySpec, KeyUsage};
use twinkeep_core::record::Origin;

use crate::der::Curve;
use crate::quirks::Quirks;
use crate::wire::{NewKey, Purpose};

pub(super) const fn class(spec: KeySpec) -> ObjectClass {
    if spec.is_asymmetric() { ObjectClass::PRIVATE_KEY } else { ObjectClass::SECRET_KEY }
}

pub(super) fn key_type(spec: KeySpec) -> KeyType {
    match Curve::of(spec) {
        Some(curve) if curve.is_edwards => KeyType::EC_EDWARDS,
        Some(_) => KeyType::EC,
        None if spec.is_asymmetric() => KeyType::RSA,
        None if spec.usages() == [KeyUsage::GenerateVerifyMac] => KeyType::GENERIC_SECRET,
        None => KeyType::AES,
    }
}

/// Returns the template of a secret or private key.
pub(super) fn secret(new: &NewKey, quirks: &Quirks) -> Vec<A> {
    let mut template = [supported(new, quirks), named(new)].concat();
    if quirks.freezes_keys {
        // In this order: when SoftHSM unwraps, it takes no attribute after the last.
        template.extend((!quirks.omits_copyable).then_some(A::Copyable(false)));
        template.push(A::Modifiable(false));
    }
    template
}

/// Returns the template of an AES key that lives for one job.
pub(super) fn ephemeral(purpose: Purpose) -> Vec<A> {
    [guarded(KeySpec::Aes256, purpose), vec![A::Token(false)]].concat()
}

/// Returns the template of an ECDH shared secret, which is read and then destroyed.
pub(super) fn shared_secret(len: usize) -> Vec<A> {
    vec![
        A::Class(ObjectClass::SECRET_KEY),
        A::KeyType(KeyType::GENERIC_SECRET),
        A::Token(false),
        A::Private(true),
        A::Sensitive(false),
        A::Extractable(true),
        A::ValueLen((len as u64).into()),
    ]
}

/// Returns the template of the public half of a key pair.
pub(super) fn public(new: &NewKey) -> Vec<A> {
    let mut template = named(new);
    template.extend([
        A::Encrypt(new.purpose == Purpose::Encrypt),
        A::Verify(new.purpose == Purpose::Sign),
        A::Wrap(false),
    ]);
    template.extend(Curve::of(new.spec).map(|curve| A::EcParams(curve.parameters())));
    if let Some(bytes) = new.spec.modulus_bytes() {
        template
            .extend([A::ModulusBits((8 * bytes as u64).into()), A::PublicExponent(vec![1, 0, 1])]);
    }
    template
}

/// Returns what has to be read back from a new secret or private key.
pub(super) fn expected(new: &NewKey, origin: Origin, quirks: &Quirks) -> Vec<A> {
    let mut expected = supported(new, quirks);
    expected.push(A::Token(new.lasting));
    if origin == Origin::Hsm {
        expected.extend([A::AlwaysSensitive(true), A::NeverExtractable(true), A::Local(true)]);
    }
    expected
}

fn named(new: &NewKey) -> Vec<A> {
    vec![
        A::Token(new.lasting),
        A::Id(new.id.as_bytes().to_vec()),
        A::Label(new.label.clone().into_bytes()),
    ]
}

/// Returns the protections and usages of a key, without those that the token lacks for its type.
fn supported(new: &NewKey, quirks: &Quirks) -> Vec<A> {
    let mut template = guarded(new.spec, new.purpose);
    if quirks.omits_cipher_usages && !matches!(key_type(new.spec), KeyType::AES | KeyType::RSA) {
        template.retain(|usage| {
            !matches!(usage, A::Encrypt(_) | A::Decrypt(_) | A::Wrap(_) | A::Unwrap(_))
        });
    }
    template
}

fn guarded(spec: KeySpec, purpose: Purpose) -> Vec<A> {
    let mut template = vec![
        A::Class(class(spec)),
        A::KeyType(key_type(spec)),
        A::Private(true),
        A::Sensitive(true),
        A::Extractable(false),
        A::Decrypt(purpose == Purpose::Encrypt),
        A::Sign(purpose == Purpose::Sign),
        A::Derive(purpose == Purpose::Derive),
        A::Unwrap(purpose == Purpose::Unwrap),
    ];
    if !spec.is_asymmetric() {
        template.extend([
            A::Encrypt(purpose == Purpose::Encrypt),
            A::Verify(purpose == Purpose::Sign),
            A::Wrap(false),
        ]);
    }
    template
}

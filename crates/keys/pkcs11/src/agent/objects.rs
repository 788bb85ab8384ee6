//! Creates, lists and destroys keys.
//!
//! Each operation starts or ends with a check of the token. A key must not be created in another
//! HSM cluster, and a missing token would look like a token with nothing to list or destroy.

use cryptoki::mechanism::vendor_defined::VendorDefinedMechanism;
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId};
use twinkeep_core::key::KeySpec;
use twinkeep_core::record::Origin;

use super::operations::oaep;
use super::templates;
use super::token::Session;
use crate::der::{self, Curve, Hash};
use crate::fault::{Fault, Kind};
use crate::quirks::Quirks;
use crate::wire::{self, NewKey, Purpose, WrappedMaterial};

impl Session<'_> {
    /// Makes a key, and returns its public half if it has one.
    pub(super) fn generate(&self, new: &NewKey) -> Result<Vec<u8>, Fault> {
        self.make_once(new, Origin::Hsm, |mut template| {
            let mechanism = match templates::key_type(new.spec) {
                KeyType::AES => Mechanism::AesKeyGen,
                KeyType::RSA => Mechanism::RsaPkcsKeyPairGen,
                KeyType::EC => Mechanism::EccKeyPairGen,
                KeyType::EC_EDWARDS => Mechanism::EccEdwardsKeyPairGen,
                _ => Mechanism::GenericSecretKeyGen,
            };
            let Some(len) = new.spec.secret_bytes() else {
                let make =
                    || self.generate_key_pair(&mechanism, &templates::public(new), &template);
                // RSA takes seconds, and a search that waited so long would count as hung.
                let is_slow = new.spec.modulus_bytes().is_some();
                let pair = if is_slow { self.token.mapped(make()) } else { self.token.alone(make) };
                return pair.map(|(_, private)| private);
            };
            template.push(Attribute::ValueLen((len as u64).into()));
            self.token.alone(|| self.generate_key(&mechanism, &template))
        })?;
        if new.spec.is_asymmetric() { self.public_key(new) } else { Ok(Vec::new()) }
    }

    pub(super) fn import(
        &self,
        new: &NewKey,
        wrapped_material: &WrappedMaterial,
    ) -> Result<(), Fault> {
        let token = self.token;
        let mechanism = key_wrap(new.spec, &token.quirks)?;
        let len = new.spec.secret_bytes().filter(|_| token.quirks.unwrap_needs_length);
        let oaep = oaep((!wrapped_material.sha1).then_some(Hash::Sha256));
        self.make_once(new, Origin::External, |mut template| {
            template.extend(len.map(|len| Attribute::ValueLen((len as u64).into())));
            let transport =
                self.with_key(wrapped_material.wrapping_key, ObjectClass::PRIVATE_KEY, |key| {
                    token.mapped(self.unwrap_key(
                        &oaep,
                        key,
                        &wrapped_material.transport_key,
                        &templates::ephemeral(Purpose::Unwrap),
                    ))
                })?;
            self.once(transport, |key| {
                token.alone(|| {
                    self.unwrap_key(&mechanism, key, &wrapped_material.material, &template)
                })
            })
        })
    }

    pub(super) fn list(&self, instance: InstanceId) -> Result<Vec<(KeyId, KeyVersionId)>, Fault> {
        let prefix = wire::label(instance, "");
        let mut listed = Vec::new();
        for object in self.token.alone(|| self.find_objects(&[Attribute::Token(true)]))? {
            match self
                .token
                .mapped(self.get_attributes(object, &[AttributeType::Label, AttributeType::Id]))
            {
                Ok(attributes) => listed.extend(ours(&prefix, &attributes)),
                // Destroyed meanwhile.
                Err(fault) if fault.kind == Kind::StaleHandle => {}
                Err(fault) => return Err(fault),
            }
        }
        self.check_token()?;
        listed.sort_unstable();
        listed.dedup();
        Ok(listed)
    }

    pub(super) fn destroy(&self, id: KeyVersionId, label: &str) -> Result<(), Fault> {
        let template = [Attribute::Id(id.as_bytes().to_vec()), Attribute::Label(label.into())];
        self.token.forget_handle(id);
        for object in self.token.alone(|| self.find_objects(&template))? {
            self.token.alone(|| self.destroy_object(object))?;
        }
        self.check_token()
    }

    /// Makes a key unless an earlier attempt has, and reads back that it is kept as it was asked to
    /// be.
    fn make_once(
        &self,
        new: &NewKey,
        origin: Origin,
        make: impl FnOnce(Vec<Attribute>) -> Result<ObjectHandle, Fault>,
    ) -> Result<(), Fault> {
        self.check_token()?;
        let key = match self.find(new.id, templates::class(new.spec))? {
            Some(key) => key,
            None => make(templates::secret(new, &self.token.quirks))?,
        };
        let expected = templates::expected(new, origin, &self.token.quirks);
        let types: Vec<_> = expected.iter().map(Attribute::attribute_type).collect();
        let found = self.token.mapped(self.get_attributes(key, &types))?;
        if let Some(differs) = expected.iter().find(|attribute| !found.contains(attribute)) {
            return Err(Kind::Unprotected.fault(differs.attribute_type()));
        }
        self.remember(new.id, key);
        Ok(())
    }

    fn public_key(&self, new: &NewKey) -> Result<Vec<u8>, Fault> {
        let missing = || Kind::Device.fault("the token shows no public half of a new key");
        let public = self.find(new.id, ObjectClass::PUBLIC_KEY)?.ok_or_else(missing)?;
        let curve = Curve::of(new.spec);
        let types: &[_] = match curve {
            Some(_) => &[AttributeType::EcPoint],
            None => &[AttributeType::Modulus, AttributeType::PublicExponent],
        };
        match (curve, &self.token.mapped(self.get_attributes(public, types))?[..]) {
            (Some(curve), [Attribute::EcPoint(point)]) => Ok(curve.public_key(point)),
            (None, [Attribute::Modulus(n), Attribute::PublicExponent(e)]) => {
                Ok(der::rsa_public_key(n, e))
            }
            _ => Err(missing()),
        }
    }
}

/// Returns the mechanism that unwraps imported material: RFC 5649 for key pairs, RFC 3394 for other
/// keys.
fn key_wrap(spec: KeySpec, quirks: &Quirks) -> Result<Mechanism<'static>, Fault> {
    let (vendor_defined, standard) = if spec.is_asymmetric() {
        (quirks.rfc5649_mechanism, quirks.wrap_pad_is_rfc5649.then_some(Mechanism::AesKeyWrapPad))
    } else {
        (quirks.rfc3394_mechanism, Some(Mechanism::AesKeyWrap))
    };
    let Some(number) = vendor_defined else {
        return standard.ok_or_else(|| {
            Kind::Unsupported.fault("the token is not known to unwrap by RFC 5649")
        });
    };
    let mechanism =
        MechanismType::new_vendor_defined(number.into()).map_err(|error| Kind::Bug.fault(error))?;
    Ok(Mechanism::VendorDefined(VendorDefinedMechanism::new::<()>(mechanism, None)))
}

/// Reads label and id of an object that was made for a key of the instance. The probe key's label
/// names no key.
fn ours(prefix: &str, attributes: &[Attribute]) -> Option<(KeyId, KeyVersionId)> {
    let [Attribute::Label(label), Attribute::Id(id)] = attributes else { return None };
    let key = str::from_utf8(label).ok()?.strip_prefix(prefix)?.parse().ok()?;
    let version = KeyVersionId::from_random(id.as_slice().try_into().ok()?);
    (version.as_bytes() == id.as_slice()).then_some((key, version))
}

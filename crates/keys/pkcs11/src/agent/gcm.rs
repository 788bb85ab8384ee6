//! AES-GCM. The result is always `IV || ciphertext || tag`, whoever generates the IV and wherever
//! the token returns it.

use std::ptr;

use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::vendor_defined::VendorDefinedMechanism;
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::ObjectHandle;
use cryptoki_sys::CK_GCM_PARAMS;
use twinkeep_crypto::random;
use twinkeep_envelope::hsm::{IV_LEN, TAG_LEN};

use super::token::Session;
use crate::fault::{Fault, Kind};
use crate::wire::Gcm;

const TAG_BITS: u64 = 8 * TAG_LEN as u64;

type Iv = [u8; IV_LEN];

impl Session<'_> {
    pub(super) fn seal(
        &self,
        key: ObjectHandle,
        gcm: &Gcm,
        plaintext: &[u8],
    ) -> Result<Vec<u8>, Fault> {
        let (iv, sealed) = if self.token.quirks.appends_iv {
            self.seal_with_appended_iv(key, gcm, plaintext)?
        } else {
            self.seal_with_iv_parameter(key, gcm, plaintext)?
        };
        // A wrong quirks file must not give every message the same IV.
        if iv == [0; IV_LEN] || sealed.len() != plaintext.len() + TAG_LEN {
            return Err(unexpected_iv());
        }
        Ok([&iv, &sealed[..]].concat())
    }

    pub(super) fn open(
        &self,
        key: ObjectHandle,
        gcm: &Gcm,
        sealed: &[u8],
    ) -> Result<Vec<u8>, Fault> {
        let (&(mut iv), body) =
            sealed.split_first_chunk().ok_or_else(|| Kind::Data.fault("no IV"))?;
        self.token.mapped(self.decrypt(&self.gcm(&mut iv, gcm)?, key, body))
    }

    fn seal_with_iv_parameter(
        &self,
        key: ObjectHandle,
        gcm: &Gcm,
        plaintext: &[u8],
    ) -> Result<(Iv, Vec<u8>), Fault> {
        let mut iv = [0; IV_LEN];
        if !self.token.quirks.draws_iv {
            random::fill(&mut iv).map_err(|error| Kind::Bug.fault(error))?;
        }
        let sealed = self.token.mapped(self.encrypt(&self.gcm(&mut iv, gcm)?, key, plaintext))?;
        Ok((iv, sealed))
    }

    fn seal_with_appended_iv(
        &self,
        key: ObjectHandle,
        gcm: &Gcm,
        plaintext: &[u8],
    ) -> Result<(Iv, Vec<u8>), Fault> {
        // `GcmParams` derives the bit count from the length, so it cannot request 96 bits without
        // passing an IV. The token only reads the associated data, which outlives the call.
        let parameters = CK_GCM_PARAMS {
            pIv: ptr::null_mut(),
            ulIvLen: 0,
            ulIvBits: 8 * IV_LEN as u64,
            pAAD: gcm.associated_data.as_ptr().cast_mut(),
            ulAADLen: gcm.associated_data.len() as u64,
            ulTagBits: TAG_BITS,
        };
        let mechanism = Mechanism::VendorDefined(VendorDefinedMechanism::new(
            MechanismType::AES_GCM,
            Some(&parameters),
        ));
        let mut sealed = self.token.mapped(self.encrypt(&mechanism, key, plaintext))?;
        let iv = *sealed.last_chunk().ok_or_else(unexpected_iv)?;
        sealed.truncate(sealed.len() - IV_LEN);
        Ok((iv, sealed))
    }

    fn gcm<'a>(&self, iv: &'a mut Iv, gcm: &'a Gcm) -> Result<Mechanism<'a>, Fault> {
        let parameters = GcmParams::new(iv, &gcm.associated_data, TAG_BITS.into());
        self.token.mapped(parameters).map(Mechanism::AesGcm)
    }
}

fn unexpected_iv() -> Fault {
    Kind::Device
        .fault("the token's GCM handles the IV differently from its quirks file; check `vendor`")
}

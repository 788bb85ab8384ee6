//! Imported keys with known bytes, so that other libraries can verify the HSM's output.

use aws_lc_rs::{aead, cmac, digest};
use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::hsm::{Hsm as _, Object};
use twinkeep_crypto::import::Checked;
use twinkeep_crypto::{KeyBackend as _, KeyHandle, Material, SoftwareBackend};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pkcs11::Pkcs11Backend;

use crate::fixture::{Fixture, soon, template};

async fn import(backend: &Pkcs11Backend, spec: KeySpec, material: &[u8]) -> KeyHandle {
    let (wrapper, template) = (Object::from(&template(KeySpec::Rsa4096)), template(spec));
    let wrapping_key = backend.wrapping_key(soon(), wrapper).await.unwrap();
    let wrapped =
        Checked::new(spec, SecretBytes::copy_of(material)).unwrap().wrap(&wrapping_key).unwrap();
    let generated = backend.unwrap(soon(), &template, wrapper.id, &wrapped).await.unwrap();
    assert!(backend.objects(soon()).await.unwrap().contains(&Object::from(&template)));
    backend.open(soon(), &template, generated.material).await.unwrap()
}

#[tokio::test]
async fn both_suites_are_what_their_documentation_says() {
    for fixture in [Fixture::softhsm(), Fixture::kryoptic()] {
        let (backend, mut secret) = (fixture.connect().await, vec![0x42; 32]);
        let key = import(&backend, KeySpec::Aes256, &secret).await;
        let blob = backend
            .encrypt(soon(), &key, Algorithm::SymmetricDefault, b"text", &Context::NONE)
            .await
            .unwrap();
        let derives = fixture.vendor == "kryoptic";
        assert_eq!(blob[2], if derives { 0x11 } else { 0x10 });
        let (front, body) = blob.split_at(if derives { 40 } else { 24 });
        let aad = [front, digest::digest(&digest::SHA256, &[0]).as_ref()].concat();
        if derives {
            let prf = cmac::Key::new(cmac::AES_256, &secret).unwrap();
            let block = |n| {
                cmac::sign(
                    &prf,
                    &[&[0, 0, 0, n], &b"kms-ciphertext-v1\0"[..], &aad, &[0, 0, 1, 0]].concat(),
                )
                .unwrap()
            };
            secret = [block(1).as_ref(), block(2).as_ref()].concat();
        }
        let gcm =
            aead::LessSafeKey::new(aead::UnboundKey::new(&aead::AES_256_GCM, &secret).unwrap());
        let iv = aead::Nonce::try_assume_unique_for_key(&body[..12]).unwrap();
        assert_eq!(
            gcm.open_in_place(iv, aead::Aad::from(aad), &mut body[12..].to_vec()).unwrap(),
            b"text"
        );
    }
}

/// NIST SP 800-38A, F.1.1 and F.2.2.
#[tokio::test]
async fn ecb_and_cbc_give_the_published_vectors() {
    let (fixture, bytes) = (Fixture::softhsm(), |text| hex::decode(text).unwrap());
    let backend = fixture.connect().await;
    let key =
        import(&backend, KeySpec::Aes128Raw, &bytes("2b7e151628aed2a6abf7158809cf4f3c")).await;
    let block = bytes("6bc1bee22e409f96e93d7e117393172a");
    let ecb =
        backend.encrypt(soon(), &key, Algorithm::AesEcb, &block, &Context::NONE).await.unwrap();
    assert_eq!(ecb, bytes("3ad77bb40d7a3660a89ecaf32466ef97"));
    let cbc = bytes("000102030405060708090a0b0c0d0e0f7649abac8119b246cee98e9b12e9197d");
    assert_eq!(
        *backend.decrypt(soon(), &key, Algorithm::AesCbc, &cbc, &Context::NONE).await.unwrap(),
        block
    );
    backend.decrypt(soon(), &key, Algorithm::AesCbcPkcs7, &cbc, &Context::NONE).await.unwrap_err();
}

#[tokio::test]
async fn key_pair_is_unwrapped_and_fits_its_public_half() {
    let fixture = Fixture::softhsm();
    let made =
        SoftwareBackend::new().unwrap().generate(soon(), &template(KeySpec::EcP256)).await.unwrap();
    let Material::Sealable(pkcs8) = made.material else { panic!("software keys are sealed") };
    import(&fixture.connect().await, KeySpec::EcP256, pkcs8.danger_expose()).await;
}

#[tokio::test]
async fn padded_modes_give_back_plaintexts_around_each_end_of_a_block() {
    let fixture = Fixture::softhsm();
    let backend = fixture.connect().await;
    for key in [KeySpec::Aes128Raw, KeySpec::Aes192Raw, KeySpec::Aes256Raw].map(template) {
        let material = backend.generate(soon(), &key).await.unwrap().material;
        let key = backend.open(soon(), &key, material).await.unwrap();
        for mode in [Algorithm::AesCbcPkcs7, Algorithm::AesEcbPkcs7] {
            // Each ends as a padding does.
            for text in [0, 1, 15, 16, 17, 65535, 65536].map(|len| vec![1; len]) {
                let blob =
                    backend.encrypt(soon(), &key, mode, &text, &Context::NONE).await.unwrap();
                let opened = backend.decrypt(soon(), &key, mode, &blob, &Context::NONE).await;
                assert_eq!(*opened.unwrap(), text);
            }
        }
    }
}

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::attribute::{self, Attribute};
use crate::id::Id;
use crate::message::{Request, Version};
use crate::object::Object;
use crate::spec::{AES, KeyFormat, ObjectType, Operation, Reason, State, Tag};
use crate::ttlv::{DECODED_BYTES_PER_BYTE, DEPTH_MAX, Encoded, Fields, Item, Value};
use crate::{Result, cipher};

fn bytes(text: &str) -> Vec<u8> {
    hex::decode(text.replace([' ', '\n'], "")).unwrap()
}

fn register(material: &[u8], attributes: &[Attribute]) -> Result<Object> {
    let block = Tag::KeyBlock.with([
        Tag::KeyFormatType.is(KeyFormat::Raw),
        Tag::KeyValue.with([Tag::KeyMaterial.is(material)]),
        Tag::CryptographicAlgorithm.is(AES),
        Tag::CryptographicLength.is(128),
    ]);
    let template = Tag::TemplateAttribute.with(attributes.iter().map(Attribute::item));
    let payload =
        [Tag::ObjectType.is(ObjectType::SymmetricKey), template, Tag::SymmetricKey.with([block])];
    Object::register(Fields(&payload), 100)
}

fn change(object: &Object, operation: Operation, payload: &[Item]) -> Result<Object> {
    Ok(object.changed(operation, Fields(payload), 200)?.0)
}

fn revoke(object: &Object, code: u32) -> Object {
    let reason = Tag::RevocationReason.with([Tag::RevocationReasonCode.is(code)]);
    change(object, Operation::Revoke, &[reason]).unwrap()
}

#[test]
fn each_type_has_its_standard_encoding() {
    for (value, encoded) in [
        (Value::Structure(vec![]), "01 00000000"),
        (Value::Integer(-2), "02 00000004 fffffffe00000000"),
        (Value::LongInteger(258), "03 00000008 0000000000000102"),
        (Value::BigInteger([1; 8].as_slice().into()), "04 00000008 0101010101010101"),
        (Value::Enumeration(255), "05 00000004 000000ff00000000"),
        (Value::Boolean(true), "06 00000008 0000000000000001"),
        (Value::from("é"), "07 00000002 c3a9000000000000"),
        (Value::from([1_u8, 2, 3].as_slice()), "08 00000003 0102030000000000"),
        (Value::DateTime(256), "09 00000008 0000000000000100"),
        (Value::Interval(16), "0a 00000004 0000001000000000"),
    ] {
        assert_eq!(*Tag::AttributeValue.is(value).encode(), bytes(&format!("42000b{encoded}")));
    }
}

#[test]
fn nesting_is_limited() {
    let nested = |depth| (0..depth).fold(Tag::Data.is(1), |inner, _| Tag::Data.with([inner]));
    assert!(Item::decode(&nested(DEPTH_MAX).encode()).is_ok());
    assert!(Item::decode(&nested(DEPTH_MAX + 1).encode()).unwrap_err().message.contains("nested"));
}

#[test]
fn unsupported_versions_and_batches_are_refused() {
    for (minor, claimed, count, on_error, words) in [
        (5, 1, 1, 2_u32, "1.0 to 1.4"),
        (4, 2, 1, 2, "BatchCount"),
        (4, 0, 0, 2, "1 to 64"),
        (4, 65, 65, 2, "1 to 64"),
        (4, 2, 2, 3, "undone"),
    ] {
        let on_error = Tag::BatchErrorContinuationOption.is(on_error);
        let mut fields = vec![Tag::BatchItem.with([Tag::Operation.is(Operation::Query)]); count];
        fields.push(Tag::RequestHeader.with([
            Version(minor).item(),
            on_error,
            Tag::BatchCount.is(claimed),
        ]));
        let error = Request::parse(&Tag::RequestMessage.with(fields)).unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
}

#[test]
fn stored_format_1_is_unchanged() {
    let stored = bytes(
        "54000101 00000070
           42008501 00000040 42008605 00000004 0000000100000000
             42004001 00000028 42004205 00000004 0000000200000000
               42004501 00000010 42004308 00000002 6869000000000000
           42000801 00000020
             42000a07 00000005 5374617465000000 42000b05 00000004 0000000200000000",
    );
    let object = Object::decode(&stored, 0).unwrap();
    assert_eq!((object.material().unwrap(), object.state()), (b"hi".as_slice(), State::Active));
    assert_eq!(*object.encode(), stored);
    assert!(Object::decode(&[&[0x54, 0, 2], &stored[3..]].concat(), 0).is_err());
}

#[test]
fn stored_format_2_is_unchanged() {
    let stored = bytes(
        "54000201 00000058
           42009001 00000028 42000801 00000020
             42000a07 00000003 782d610000000000 42000b02 00000004 0000000100000000
           42000801 00000020
             42000a07 00000003 782d620000000000 42000b02 00000004 0000000200000000",
    );
    let object = Object::decode(&stored, 0).unwrap();
    let content = Tag::Template.with([Attribute::new("x-a", 1).item()]);
    assert_eq!(object.get("id", Fields(&[])).unwrap()[2], content);
    assert_eq!((object.object_type(), object.value("x-b")), (ObjectType::Template, Some(2)));
    assert_eq!(*object.encode(), stored);
}

#[test]
fn decoded_structures_stay_within_the_stated_memory() {
    let nested = Item::decode(&Tag::Data.with([Tag::Data.with([])]).encode()).unwrap();
    let Value::Structure(fields) = nested.value else { panic!("a structure") };
    // The allocator adds 8 bytes.
    assert!(fields.capacity() * size_of::<Item>() + 8 <= 8 * DECODED_BYTES_PER_BYTE);
}

#[test]
fn opaque_key_of_another_length_does_not_encrypt() {
    let block = Tag::KeyBlock.with([
        Tag::KeyFormatType.is(KeyFormat::Opaque),
        Tag::KeyValue.with([Tag::KeyMaterial.is([7_u8; 16].as_slice())]),
        Tag::CryptographicAlgorithm.is(AES),
        Tag::CryptographicLength.is(256),
    ]);
    let payload = [Tag::ObjectType.is(ObjectType::SymmetricKey), Tag::SymmetricKey.with([block])];
    let key = change(&Object::register(Fields(&payload), 0).unwrap(), Operation::Activate, &[]);
    let cbc = [Tag::BlockCipherMode.is(1_u32), Tag::PaddingMethod.is(3_u32)];
    let payload = [Tag::CryptographicParameters.with(cbc), Tag::Data.is(b"a".as_slice())];
    let error = cipher::encrypt(&key.unwrap(), Fields(&payload)).unwrap_err();
    assert!(error.message.contains("128 bits"), "{error}");
}

#[test]
fn state_moves_only_forward_by_dates_and_operations() {
    let dates = [
        Attribute::new(attribute::ACTIVATION_DATE, 300_i64),
        Attribute::new(attribute::DEACTIVATION_DATE, 400_i64),
    ];
    let object = register(&[7; 16], &dates).unwrap();
    let at = |object: &Object, now| Object::decode(&object.encode(), now).unwrap().state();
    assert_eq!([299, 300, 400].map(|now| at(&object, now)), State::ALL[..3]);
    let active = change(&object, Operation::Activate, &[]).unwrap();
    assert_eq!(at(&active, 0), State::Active, "another agent's clock may be behind");
    assert_eq!(change(&active, Operation::Activate, &[]).unwrap(), active);
    assert!(change(&active, Operation::ModifyAttribute, &[dates[0].item()]).is_err());
    assert!(change(&revoke(&active, 1), Operation::Activate, &[]).is_err());
    assert_eq!(at(&revoke(&revoke(&active, 2), 1), 500), State::Compromised);
}

#[test]
fn requests_that_cannot_be_honored_are_refused() {
    for (attribute, words) in [
        (Attribute::new("Extractable", false), "unsupported attribute"),
        (Attribute::new(attribute::STATE, State::Active), "only the server"),
        (Attribute::new(attribute::LENGTH, 256), "differs"),
        (Attribute::new(attribute::NAME, "text"), "wrong type"),
        (Attribute::new("x-large", "a".repeat(61 << 10).as_str()), "bytes"),
    ] {
        let error = register(&[7; 16], &[attribute]).unwrap_err();
        assert!(error.message.contains(words), "{error}");
    }
    assert!(register(&[7; 15], &[]).unwrap_err().message.contains("120 bits"));
    let object = register(&[7; 16], &[]).unwrap();
    let wrapped = object.get("id", Fields(&[Tag::KeyWrappingSpecification.with([])]));
    assert_eq!(wrapped.unwrap_err().reason, Reason::FeatureNotSupported);
    let mask = Attribute::new(attribute::USAGE_MASK, 4).item();
    assert!(change(&object, Operation::AddAttribute, &[mask]).is_err());
    assert!(!format!("{object:?}").contains("7, 7"));
}

#[test]
fn filters_match_mask_bits_and_date_ranges() {
    let mask = |bits: i32| Attribute::new(attribute::USAGE_MASK, bits);
    let date = |unix: i64| Attribute::new(attribute::INITIAL_DATE, unix);
    let object = register(&[7; 16], &[mask(12)]).unwrap();
    assert!(object.matches("id", &[mask(4), date(50), date(150)]));
    assert!(!object.matches("id", &[mask(6)]));
    assert!(!object.matches("id", &[date(50)]));
}

/// The first block of NIST SP 800-38A, F.2.1.
#[test]
fn only_an_active_key_encrypts_and_a_revoked_key_decrypts() {
    let new = register(&bytes("2b7e151628aed2a6abf7158809cf4f3c"), &[]).unwrap();
    let plaintext = bytes("6bc1bee22e409f96e93d7e117393172a");
    let payload = |data: &[u8]| {
        [
            Tag::CryptographicParameters
                .with([Tag::BlockCipherMode.is(1_u32), Tag::PaddingMethod.is(3_u32)]),
            Tag::Data.is(data),
            Tag::IvCounterNonce.is(bytes("000102030405060708090a0b0c0d0e0f").as_slice()),
        ]
    };
    let encrypt = |key: &Object| cipher::encrypt(key, Fields(&payload(&plaintext)));
    let encrypted = encrypt(&change(&new, Operation::Activate, &[]).unwrap()).unwrap();
    let ciphertext: &[u8] = Fields(&encrypted).one(Tag::Data).unwrap();
    assert_eq!(ciphertext[..16], bytes("7649abac8119b246cee98e9b12e9197d"));
    let revoked = revoke(&new, 1);
    assert!(encrypt(&new).is_err() && encrypt(&revoked).is_err());
    let decrypt = |data| cipher::decrypt(&revoked, Fields(&payload(data)));
    assert_eq!(decrypt(ciphertext).unwrap(), [Tag::Data.is(plaintext.as_slice())]);
    assert!([0, 15, 16].into_iter().all(|len| decrypt(&ciphertext[..len]).is_err()));
}

fn items() -> impl Strategy<Value = Item> {
    let leaf = prop_oneof![
        any::<i32>().prop_map(Value::Integer),
        any::<i64>().prop_map(Value::LongInteger),
        any::<[u8; 16]>().prop_map(|bytes| Value::BigInteger(bytes.as_slice().into())),
        any::<u32>().prop_map(Value::Enumeration),
        any::<bool>().prop_map(Value::Boolean),
        ".{0,12}".prop_map(Value::Text),
        vec(any::<u8>(), 0..20).prop_map(|bytes| Value::from(bytes.as_slice())),
        any::<i64>().prop_map(Value::DateTime),
        any::<u32>().prop_map(Value::Interval),
    ];
    let item = (0..1_u32 << 24, leaf).prop_map(|(tag, value)| Item { tag, value });
    item.prop_recursive(5, 40, 5, |inner| {
        vec(inner, 0..5).prop_map(|fields| Tag::Data.with(fields))
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn item_round_trips_and_no_prefix_decodes(item in items(), cut: usize) {
        let encoded = item.encode();
        prop_assert_eq!(encoded.len(), item.encoded_len());
        prop_assert_eq!(Item::decode(&encoded), Ok(item));
        prop_assert!(Item::decode(&encoded[..cut % encoded.len()]).is_err());
    }

    #[test]
    fn chunks_are_the_encoding_of_their_items(first in vec(items(), 0..40), last in items()) {
        let whole = Tag::Data.with(first.iter().chain([&last]).cloned()).encode();
        let encoded = Encoded::from_iter(first).then(Encoded::from_iter([last])).within(Tag::Data);
        prop_assert_eq!(&encoded.chunks().collect::<Vec<_>>().concat(), &*whole);
    }

    #[test]
    fn id_has_three_spellings_and_no_others(bytes: [u8; 16], at in 0..32_usize) {
        let (id, text) = (Id(bytes), Id(bytes).to_string());
        let uuid = [0..8, 8..12, 12..16, 16..20, 20..32].map(|digits| &text[digits]).join("-");
        for spelling in [&text, &text.to_uppercase(), &uuid] {
            prop_assert_eq!(Id::parse(spelling), Some(id));
        }
        for other in ["", "-", "+", "g", "é", "00"] {
            prop_assert_eq!(Id::parse(&[&text[..at], other, &text[at + 1..]].concat()), None);
        }
    }

    #[test]
    fn damaged_item_is_refused_or_read_whole(item in items(), at: usize, byte in 0..24_u8) {
        let mut encoded = item.encode();
        encoded[at % item.encoded_len()] = byte;
        if let Ok(read) = Item::decode(&encoded) {
            prop_assert_eq!(read.encoded_len(), encoded.len());
            prop_assert_eq!(Item::decode(&read.encode()), Ok(read));
        }
    }

    #[test]
    fn custom_attribute_survives_storage(item in items()) {
        let object = register(&[7; 16], &[Attribute::new("x-any", item.value.clone())]).unwrap();
        let read = Object::decode(&object.encode(), 100).unwrap();
        prop_assert_eq!(read.value::<&Value>("x-any"), Some(&item.value));
        prop_assert_eq!(read, object);
    }
}

//! The mask `encrypt`. `tests/oracles/encryption/test_encryption.py` has computed the known values.

use crate::mask_known::column;
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringViewArray};
use proptest::prelude::*;
use runi_engine::EngineError;
use runi_engine::mask::{DecryptError, EncryptionKey, MaskKeys, MaskPlan, decrypt};
use runi_io::StorageError;
use runi_model::contract::Mask;
use runi_model::types::DataType;
use std::sync::Arc;

const SECRET: &[u8] = b"runi test encryption key 32 byte";

const KNOWN: &[(&str, &str)] = &[
    (
        "ada@example.com",
        "enc1.b5065d9c.AAECAwQFBgcICQoLy2b4FA9kgTZsD5vijv0ziVgZX2oagqw5i50hFMRiKS4qxJS67x7UNgWradqeAee162hzcxJ59pC6B9YhYU2c9g",
    ),
    (
        "",
        "enc1.b5065d9c.AAAAAAAAAAAAAAAAj5HUmE38LIIUTzEaGQOetPJymrpHqxdJyGRXrcOltg4lRW6FHgvG_QrU4L1genRZxFnLWFdrWq63yQguyQ0qqQ",
    ),
    (
        "é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃é☃",
        "enc1.b5065d9c.________________1d7sPm8ZWcIDLFm6wJpqoO28X80BIaX9HJafmIx4PT48iEISgTofhbY_ECIZVpAFu45T2aVPi45aGvZgseIMaElvoIE1nBbs6o_O8VuZMP2pXqPhfNpXHWWLM1P1f13fkreuGPDaYLHmKaPXdKehmTfUkYRovTd9VyZzJSnFMYBsxvOW9g3pPwqslnNAmzobqB3WLFSBWu8hpuGc2fnTNQ",
    ),
];

fn encrypted(key: EncryptionKey, array: ArrayRef) -> Vec<Option<String>> {
    let batch = RecordBatch::try_from_iter_with_nullable([("c", array, true)]).unwrap();
    let keys = MaskKeys {
        hashes: None,
        encryption: Some(key),
        is_partial: false,
    };
    let plan = MaskPlan::compile(
        "Customer",
        &[column(Mask::Encrypt, DataType::String)],
        &batch.schema(),
        &keys,
    )
    .unwrap();
    plan.apply(&batch)
        .unwrap()
        .column(0)
        .as_string_view()
        .iter()
        .map(|text| text.map(str::to_owned))
        .collect()
}

#[test]
fn values_encrypted_by_python_are_decrypted() {
    let keys = [EncryptionKey::new(SECRET)];
    for (text, value) in KNOWN {
        assert_eq!(
            decrypt(&keys, "Customer", "email", value).as_deref(),
            Ok(*text)
        );
    }
    let value = KNOWN[0].1;
    let other = [EncryptionKey::new(b"another key of 16 or more bytes")];
    assert_eq!(
        decrypt(&other, "Customer", "email", value),
        Err(DecryptError::UnknownKey("b5065d9c".to_owned()))
    );
    assert_eq!(
        decrypt(&keys, "Customer", "phone", value),
        Err(DecryptError::Changed)
    );
    assert_eq!(
        decrypt(&keys, "Supplier", "email", value),
        Err(DecryptError::Changed)
    );
    assert_eq!(
        decrypt(&keys, "Customer", "email", "ada@example.com"),
        Err(DecryptError::NotEncrypted)
    );
}

#[test]
fn ciphertexts_hide_equality_and_short_lengths() {
    let values = StringViewArray::from(vec![
        Some("true"),
        Some("true"),
        None,
        Some("false"),
        Some(""),
    ]);
    let out = encrypted(EncryptionKey::new(SECRET), Arc::new(values.clone()));
    assert!(out[0] != out[1] && out[2].is_none());
    assert!(
        out.iter().flatten().all(|text| text.len() == 158),
        "{out:?}"
    );
    assert_ne!(
        out,
        encrypted(EncryptionKey::new(SECRET), Arc::new(values.clone()))
    );
    let fixed = || encrypted(EncryptionKey::for_tests(SECRET), Arc::new(values.clone()));
    assert_eq!(fixed(), fixed());
}

#[test]
fn values_of_other_types_are_encrypted_by_their_canonical_text() {
    let keys = [EncryptionKey::new(SECRET)];
    let out = encrypted(keys[0].clone(), Arc::new(Int64Array::from(vec![i64::MIN])));
    assert_eq!(
        decrypt(&keys, "Customer", "c", out[0].as_ref().unwrap()).unwrap(),
        i64::MIN.to_string()
    );
}

#[test]
fn encryption_needs_a_key_of_its_own() {
    let batch =
        RecordBatch::try_from_iter([("c", Arc::new(StringViewArray::from(vec!["x"])) as ArrayRef)])
            .unwrap();
    let keys = MaskKeys {
        hashes: Some(runi_engine::mask::MaskKey::new(SECRET)),
        encryption: None,
        is_partial: false,
    };
    let error = MaskPlan::compile(
        "Customer",
        &[column(Mask::Encrypt, DataType::String)],
        &batch.schema(),
        &keys,
    )
    .err()
    .unwrap();
    assert!(
        matches!(&error, EngineError::Storage(StorageError::Secret { reference, .. }) if reference == "encryption_key"),
        "{error}"
    );
}

proptest! {
    #[test]
    fn every_string_round_trips_and_tampering_is_detected(text in any::<String>(), at in any::<prop::sample::Index>(), to in "[A-Za-z0-9_.-]") {
        let keys = [EncryptionKey::new(SECRET)];
        let out = encrypted(keys[0].clone(), Arc::new(StringViewArray::from(vec![text.as_str()])));
        let value = out[0].clone().unwrap();
        prop_assert_eq!(decrypt(&keys, "Customer", "c", &value), Ok(text));
        let mut changed = value.clone();
        let at = at.index(value.len());
        changed.replace_range(at..=at, &to);
        prop_assert_eq!(decrypt(&keys, "Customer", "c", &changed).is_ok(), changed == value);
    }
}

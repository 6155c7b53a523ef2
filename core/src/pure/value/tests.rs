use super::*;
use crate::codec;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::Arc;

fn ranges() -> impl Strategy<Value = Vec<Range<u64>>> {
    prop::collection::vec(
        (0..200_u64, 0..20_u64).prop_map(|(at, len)| at..at + len),
        0..12,
    )
}

fn addresses(ranges: &[Range<u64>]) -> BTreeSet<u64> {
    ranges.iter().cloned().flatten().collect()
}

fn active() -> Values {
    Values::after(0)
}

fn content(values: &Values, value: &Value) -> Vec<u8> {
    let Value::Stored(stored) = value else {
        panic!("{value:?}");
    };
    let mut bytes = Vec::new();
    values
        .recent()
        .read_into(stored.range(), &mut bytes)
        .unwrap();
    assert!(stored.matches(&bytes));
    bytes
}

proptest! {
    #[test]
    fn ranges_behave_like_a_set(one in ranges(), other in ranges(), (from, to) in (0..220_u64, 0..220_u64)) {
        let (set, other_set) = (addresses(&one), addresses(&other));
        let (one, other) = (Ranges::from_iter(one), Ranges::from_iter(other));
        let of = |set: BTreeSet<u64>| Ranges::from_iter(set.into_iter().map(|at| at..at + 1));
        prop_assert_eq!(addresses(one.as_slice()), set.clone());
        prop_assert_eq!(one.bytes(), set.len() as u64);
        prop_assert_eq!(one.without(&other), of(&set - &other_set));
        prop_assert_eq!(one.within(from..to), of(&set & &(from..to).collect()));
        prop_assert_eq!(codec::decode::<Ranges>(&codec::encode(&one)), Ok(one));
    }

    #[test]
    fn blocks_carry_exactly_the_addresses_of_a_set(wanted in ranges(), bytes_max in 1..50_usize) {
        let (mut values, wanted) = (active(), Ranges::from_iter(wanted));
        values.store(Bytes::from_iter(0..=255));
        let mut found = BTreeSet::new();
        for block in Block::read_all(values.recent(), &wanted, bytes_max) {
            let mut encoded = Vec::new();
            block.unwrap().encode_into(&mut encoded);
            let block = Block::decode(&encoded).unwrap();
            prop_assert!(block.len() <= bytes_max);
            for address in 0..256 {
                if let Some(bytes) = block.get(address) {
                    prop_assert_eq!(u64::from(bytes[0]), address);
                    prop_assert!(found.insert(address));
                }
            }
        }
        prop_assert_eq!(found, addresses(wanted.as_slice()));
    }
}

#[test]
fn values_stay_in_memory_until_they_are_written_and_leave_the_cache() {
    let mut values = active();
    let all = [0, 1, 65_535, 65_536, 200_000, 7]
        .map(|len| Bytes::from_iter((0..len).map(|at| (at % 251) as u8)));
    let stored = all.clone().map(|bytes| values.store(bytes));
    values.written(1, 0);
    values.written(values.end(), values.end());
    assert_eq!(values.recent().get(0), None);
    for (value, bytes) in stored.iter().zip(&all).skip(2) {
        assert_eq!(content(&values, value), *bytes);
    }
    values.written(values.end(), 7);
    assert_eq!(values.recent().get(values.end() - 8), None);
    assert_eq!(content(&values, &stored[5]), all[5]);
}

#[test]
fn an_inline_value_is_encoded_like_bytes_and_a_reference_is_reported() {
    for len in [0, 1, 250, 251, 255, 70_000] {
        let bytes = Bytes::from(vec![255; len]);
        let inline = Values::default().store(bytes.clone());
        assert_eq!(codec::encode(&inline), codec::encode(&bytes));
        assert_eq!(codec::decode(&codec::encode(&bytes)), Ok(inline));
    }
    let mut values = Values::after(7);
    let row = (
        1_u8,
        values.store(Bytes::from("abc")),
        Some(values.store(Bytes::from("de"))),
    );
    let (mut encoded, mut references) = (Vec::new(), Vec::new());
    codec::encode_with_references(&row, &mut encoded, &mut references);
    assert_eq!(
        Ranges::from_iter(references),
        Ranges::from_iter(Some(7..12))
    );
    assert_eq!(codec::decode(&encoded), Ok(row));
}

/// Rows that were written before the activation contain their bytes, which anyone may have chosen.
#[test]
fn bytes_that_look_like_a_placeholder_are_returned_as_they_are() {
    let mut values = active();
    let secret = values.store(Bytes::from("secret"));
    let text = values.show_text(&secret);
    for forged in [
        values.show(&secret),
        Bytes::copy_from_slice(text.as_bytes()),
    ] {
        let mut field = values.show(&Value::Inline(forged.clone()));
        assert!(
            matches!(Field::Bytes(&mut field).piece(), Piece::Loaded(bytes) if bytes == forged)
        );
    }
    let mut text: Arc<str> = text;
    assert_eq!(
        Field::Text(&mut text).reference().map(Value::Stored),
        Some(secret)
    );
}

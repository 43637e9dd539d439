//! Properties of the size parser.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use squall_types::size::{InvalidSize, parse, parse_with_unit};

/// A unit in any case and spelling, and its size in bytes.
fn unit() -> impl Strategy<Value = (String, u128)> {
    let prefixed = (1..=6_u32, "[iI]?", "[bB]?", any::<bool>()).prop_map(|(power, binary, suffix, is_lower)| {
        let prefix = char::from(b"KMGTPE"[power as usize - 1]);
        let prefix = if is_lower { prefix.to_ascii_lowercase() } else { prefix };
        let base: u128 = if binary.is_empty() { 1_000 } else { 1_024 };
        (format!("{prefix}{binary}{suffix}"), base.pow(power))
    });
    prop_oneof![1 => "[bB]".prop_map(|name| (name, 1)), 5 => prefixed]
}

/// Numbers of every magnitude.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![1 => Just(u64::MAX), 9 => (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift)]
}

#[test]
fn invalid_sizes_are_rejected_with_their_text() {
    for text in ["", "MiB", "64MiBs", "-1B", "1,5GiB", "1.2.3GB", "1.5"] {
        assert_eq!(parse(text), Err(InvalidSize::Malformed(text.to_owned())));
    }
    for text in ["18446744073709551616B", "16777216TiB", "16.5EiB"] {
        assert_eq!(parse(text), Err(InvalidSize::TooLarge(text.to_owned())));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_whole_number_of_units_is_exact_or_too_large(
        number in number(),
        (unit, size) in unit(),
        zeros in "0{0,2}",
        gap in "[ \t]{0,2}",
        end in "[ \t]{0,2}",
    ) {
        let text = format!("{zeros}{number}{gap}{unit}{end}");
        let expected = u64::try_from(u128::from(number) * size).map_err(|_| InvalidSize::TooLarge(text.clone()));
        prop_assert_eq!(&parse(&text), &expected);
        prop_assert_eq!(&parse_with_unit(&text), &expected);
    }

    #[test]
    fn a_fraction_is_rounded_down_to_bytes(eighths in 0..64_u32, (unit, size) in unit()) {
        let text = format!("{:.3}{unit}", f64::from(eighths) / 8.0);
        prop_assert_eq!(parse(&text).map(u128::from), Ok(u128::from(eighths) * size / 8));
    }

    #[test]
    fn a_bare_number_is_bytes_unless_a_unit_is_required(number in number()) {
        let text = number.to_string();
        prop_assert_eq!(parse(&text), Ok(number));
        prop_assert_eq!(parse_with_unit(&text), Err(InvalidSize::Malformed(text)));
    }

    #[test]
    fn any_text_is_named_in_an_error_or_survives_a_round_trip(text in "[0-9]{0,22}[0-9.kMiBeé +-]{0,5}") {
        match parse(&text) {
            Ok(bytes) => prop_assert_eq!(parse(&format!("{bytes}B")), Ok(bytes)),
            Err(error) => prop_assert!(error.to_string().contains(&text)),
        }
    }
}
